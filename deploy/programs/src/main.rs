//! `cargo programs [OPTION...]` builds Coffer's five programs, with the options of `cargo build`.
//!
//! In the `dev` profile they have the features of the tests, so that both share one build. In other profiles, such as
//! `--release`, they have no test support. A plain alias cannot do this, because features cannot depend on the profile.

use std::os::unix::process::CommandExt;
use std::process::Command;

const WITH_TEST_SUPPORT: &str =
    "--workspace --bin coffer-fe --bin coffer-be --bin coffer-broker --bin cofferctl --bin coffer-bench";
const DEPLOYED: &str = "--bins -p coffer-fe -p coffer-be -p coffer-broker -p coffer-ctl -p coffer-bench";

fn main() -> std::io::Result<()> {
    let options: Vec<String> = std::env::args().skip(1).collect();
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` describes this package in the environment. ring's build script watches those variables, so passing them
    // on would rebuild it.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    Err(cargo.arg("build").args(targets(&options).split(' ')).args(options).exec())
}

fn targets(options: &[String]) -> &'static str {
    let mut options = options.iter().map(String::as_str);
    while let Some(option) = options.next() {
        let profile = match option {
            "--profile" => options.next(),
            "--release" => Some("release"),
            // Short flags may be combined, as in `-qr`.
            _ if option
                .strip_prefix('-')
                .is_some_and(|flags| flags.trim_start_matches(['q', 'v']).starts_with('r')) =>
            {
                Some("release")
            }
            _ => option.strip_prefix("--profile="),
        };
        if profile.is_some_and(|profile| !["dev", "test"].contains(&profile)) {
            return DEPLOYED;
        }
    }
    WITH_TEST_SUPPORT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_profile_of_the_tests_has_test_support() {
        let of = |line: &str| targets(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        for line in ["", "-q --locked", "--profile dev", "--profile=test", "--target-dir release"] {
            assert_eq!(of(line), WITH_TEST_SUPPORT, "{line}");
        }
        for line in ["--release", "--locked -r", "-vvr", "-rj2", "--profile release", "--profile=bench-backup"] {
            assert_eq!(of(line), DEPLOYED, "{line}");
        }
    }
}
