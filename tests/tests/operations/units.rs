//! Checks that the systemd units are valid and well sandboxed. Reported as skipped without `systemd-analyze`.
//! `tests/deploy/machine` tests them on a running machine.

use coffer_tests::Outcome;
use coffer_tests::node::program;
use std::io::Write;
use std::process::Command;

/// The highest acceptable score of `systemd-analyze security`, on a scale from 0 (nothing exposed) to 10.
const LARGEST_EXPOSURE: f64 = 2.0;

#[test]
fn the_units_pass_systemd_analyze() -> Outcome {
    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        coffer_stdx::testing::skip("units::the_units_pass_systemd_analyze", "no systemd-analyze here");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let daemons = ["coffer-fe", "coffer-be", "coffer-broker"].map(|daemon| (daemon, daemon));
    for (service, binary) in daemons.into_iter().chain([
        ("coffer-standby@", "cofferctl"),
        ("coffer-vault@", "cofferctl"),
        ("coffer-metadata@", "cofferctl"),
    ]) {
        let name = format!("{service}.service");
        let text = std::fs::read_to_string(coffer_tests::crate_dir().join("../deploy/systemd").join(&name))?;
        let installed = format!("/usr/bin/{binary}");
        assert!(text.contains(&installed), "{name}");
        let unit = dir.path().join(&name);
        std::fs::write(&unit, text.replace(&installed, &program(binary)?.display().to_string()))?;
        let verify = Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&unit).output()?;
        let said = String::from_utf8_lossy(&verify.stderr);
        let ours: Vec<&str> = said.lines().filter(|line| line.contains("coffer")).collect();
        assert!(verify.status.success() && ours.is_empty(), "{name}: {said}");
        let security = Command::new("systemd-analyze").args(["security", "--offline=true"]).arg(&unit).output()?;
        let shown = String::from_utf8_lossy(&security.stdout).into_owned();
        let exposure = shown.split("exposure level for").nth(1).and_then(|line| line.split_whitespace().nth(1));
        let exposure: f64 = exposure.and_then(|number| number.parse().ok()).unwrap_or(10.0);
        writeln!(std::io::stderr(), "{name}: exposure {exposure}")?;
        assert!(exposure < LARGEST_EXPOSURE, "{name} is exposed at {exposure}: {shown}");
    }
    Ok(())
}

#[test]
fn the_standby_unit_stays_stopped_after_a_takeover_or_a_refusal() -> Outcome {
    let unit = std::fs::read_to_string(coffer_tests::crate_dir().join("../deploy/systemd/coffer-standby@.service"))?;
    let code = unit.split_whitespace().skip_while(|word| *word != "--superseded-exit-code").nth(1);
    let final_codes = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus="));
    assert_eq!((code, final_codes), (Some("6"), Some("2 6")));
    Ok(())
}
