//! Tests the guides' commands that act on other machines. Each machine is simulated by a directory: a mock `ssh` runs
//! commands in it, `scp` copies into it, and `chown` records the ownership.

use anyhow::Context;
use coffer_tests::Outcome;
use coffer_tests::node::program;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

/// The machine names that the guide uses.
const MACHINES: [&str; 11] = ["fe1", "fe2", "fe3", "be1", "be2", "be3", "be4", "be5", "br1", "br2", "prom"];

const SSH: &str = r#"#!/bin/sh
export MACHINE="$1"
shift
exec sh -ec "$(printf %s "$*" | sed "s|/etc/|$WORLD/$MACHINE/etc/|g")"
"#;
const SCP: &str = r#"#!/bin/sh -e
for to; do :; done
for from; do
    case $from in
        -* | "$to") ;;
        /*) cp -p "$WORLD/$MACHINE$from" "$WORLD/${to%%:*}${to#*:}" ;;
        *) cp -p "$from" "$WORLD/${to%%:*}${to#*:}" ;;
    esac
done
"#;
const CHOWN: &str = r#"#!/bin/sh
echo "$MACHINE $*" >>"$WORLD/owners"
"#;

/// A temporary directory that holds all simulated machines. Commands run on the first of `MACHINES`.
struct World(tempfile::TempDir);

impl World {
    fn new() -> anyhow::Result<World> {
        let world = World(tempfile::tempdir()?);
        std::fs::create_dir(world.path("bin"))?;
        for (name, text) in [("bin/ssh", SSH), ("bin/scp", SCP), ("bin/chown", CHOWN)] {
            std::fs::write(world.path(name), text)?;
            std::fs::set_permissions(world.path(name), Permissions::from_mode(0o755))?;
        }
        for machine in MACHINES {
            for dir in ["tmp", "etc/coffer", "etc/prometheus"] {
                std::fs::create_dir_all(world.path(machine).join(dir))?;
            }
        }
        Ok(world)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, command: &str) -> Outcome {
        let cofferctl = program("cofferctl")?;
        let programs = cofferctl.parent().context("a directory")?.display();
        let path = format!("{}:{programs}:{}", self.path("bin").display(), std::env::var("PATH")?);
        let mut shell = Command::new("bash");
        shell.args(["-ec", command]).current_dir(self.path("fe1"));
        let output = shell.env("PATH", path).env("WORLD", self.0.path()).env("MACHINE", "fe1").output()?;
        anyhow::ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

fn page(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(coffer_tests::crate_dir().join("..").join(path)).with_context(|| path.to_owned())
}

/// The commands after `$` prompts, with their continuation lines.
fn commands(page: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    let mut goes_on = false;
    for line in page.lines() {
        if let Some(command) = line.strip_prefix("$ ") {
            found.push(command.to_owned());
            goes_on = true;
        } else if goes_on
            && line.starts_with(' ')
            && let Some(command) = found.last_mut()
        {
            command.push('\n');
            command.push_str(line);
        } else {
            goes_on = false;
        }
    }
    found
}

/// One test for all commands: a script cannot be executed while another test's forked child has it open for writing.
#[test]
fn guide_commands_copy_files_to_the_right_machines() -> Outcome {
    let world = World::new()?;
    world.run("mkdir packages; touch packages/coffer-be_1.deb")?;
    for secret in ["cluster.secret", "metadata.key"] {
        world.run(&format!("cofferctl secret new --to etc/coffer/{secret}"))?;
    }
    let guide = commands(&page("deploy/README.md")?);
    let far: Vec<&String> = guide.iter().filter(|text| text.contains("scp ") || text.contains("ssh ")).collect();
    assert_eq!(far.len(), 4, "{far:?}");
    for command in far {
        world.run(&command.replace("/tmp/packages", "packages").replace("--of /etc/", "--of etc/"))?;
    }
    let owners = std::fs::read_to_string(world.path("owners"))?;
    for machine in &MACHINES[1..10] {
        let file = |name: &str| world.path(machine).join(name);
        let secret = file("etc/coffer/cluster.secret");
        assert!(secret.exists() && file("tmp/coffer-be_1.deb").exists(), "{machine}");
        assert!(owners.contains(&format!("{machine} coffer: {}\n", secret.display())), "{machine}: {owners}");
        assert_eq!(file("etc/coffer/metadata.key").exists(), machine.starts_with("fe"), "{machine}");
    }
    let token = std::fs::read_to_string(world.path("prom/etc/prometheus/coffer.token"))?;
    assert_eq!(token.trim().len(), 64);

    for (machine, role) in [("fe1", "fe"), ("be1", "be")] {
        let config = world.path(machine).join(format!("etc/coffer/{role}.toml"));
        std::fs::write(config, page(&format!("deploy/config/{role}.toml"))?)?;
    }
    let security = page("docs/security.md")?;
    let scripts = security.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    for script in scripts.filter(|script| script.contains("--dir certs") || script.contains("scp certs")) {
        world.run(script)?;
    }
    for (machine, role) in [("fe1", "fe"), ("be1", "be")] {
        let config = world.path(machine).join(format!("etc/coffer/{role}.toml"));
        let config: toml::Table = std::fs::read_to_string(config)?.parse()?;
        let key = PathBuf::from(config["tls"]["key_file"].as_str().context("a key")?);
        assert_eq!(key, world.path(machine).join(format!("etc/coffer/{machine}.key")));
        assert_eq!(std::fs::metadata(key)?.permissions().mode() & 0o777, 0o600);
        assert_eq!(config["tls"]["https"].as_bool(), Some(true));
    }
    Ok(())
}
