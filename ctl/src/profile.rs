//! Named profiles: the sections of `cofferctl.toml`, each with the address and account of one cluster.

use crate::screen;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

const MAX_FILE_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    pub(crate) mysql: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) ca: Option<PathBuf>,
    /// Whether commands ask before they delete or replace data.
    #[serde(default)]
    confirm: bool,
}

impl Profile {
    /// An empty profile if there is no `name`.
    pub(crate) fn load(name: Option<&str>) -> Result<Profile> {
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(Profile::default()) };
        let (path, mut bytes) = (path()?, Vec::new());
        let read = std::fs::File::open(&path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
        let parsed = read.map_err(|error| error.to_string()).and_then(|_| parse(&bytes, name, &path));
        parsed.map_err(|why| Error::invalid(format!("cannot read profile '{name}' from {}: {why}", path.display())))
    }

    /// Asks whether to go on with `what`, if the profile says so. Without a terminal it then fails instead of waiting.
    pub(crate) fn confirm(&self, what: &str, has_yes: bool) -> Result<()> {
        if !self.confirm || has_yes {
            return Ok(());
        }
        if !std::io::stdin().is_terminal() {
            return Err(Error::invalid(format!(
                "cannot {what}: the profile asks for a confirmation, and there is no terminal. Pass --yes"
            )));
        }
        screen::stderr_line(&format!("This will {what}. Type yes to go on:"));
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).context(|| "read the answer")?;
        if answer.trim().eq_ignore_ascii_case("yes") { Ok(()) } else { Err(Error::cancelled("nothing was changed")) }
    }
}

fn path() -> Result<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let path = variable("COFFER_PROFILES").or(folder.map(|folder| folder.join("coffer/cofferctl.toml")));
    path.ok_or_else(|| {
        Error::invalid("cannot find the profiles: HOME is not set. Put their file's path in COFFER_PROFILES")
    })
}

/// An error names only the line, because the file may hold a password.
fn parse(bytes: &[u8], name: &str, path: &Path) -> Result<Profile, String> {
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!("it is larger than {MAX_FILE_BYTES} bytes"));
    }
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not UTF-8; save it in that encoding")?;
    let text = text.trim_start_matches('\u{feff}');
    let mut all: BTreeMap<String, Profile> = toml::from_str(text).map_err(|error| {
        let line =
            1 + text.bytes().take(error.span().map_or(0, |span| span.start)).filter(|byte| *byte == b'\n').count();
        format!(
            "line {line} is wrong. A section such as [prod] takes mysql, user and ca as quoted text, and confirm = true"
        )
    })?;
    let known = Vec::from_iter(all.keys().map(String::as_str)).join(", ");
    let profile = all.remove(name).ok_or_else(|| format!("it has no such section; it has: {known}"))?;
    Ok(Profile { ca: profile.ca.as_ref().map(|ca| path.with_file_name("").join(ca)), ..profile })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_or_refused_without_quoting_the_file() {
        let read = |text: &str| parse(text.as_bytes(), "prod", Path::new("/etc/c/cofferctl.toml"));
        let profile = read("\u{feff}[test]\r\n[prod]\r\nmysql = 'a,b'\r\nca = 'ca.pem'\r\n").unwrap();
        assert_eq!((profile.mysql.as_deref(), profile.ca), (Some("a,b"), Some(PathBuf::from("/etc/c/ca.pem"))));
        assert!(read("[test]").unwrap_err().ends_with("it has: test"));
        for wrong in ["[prod]\npassword = 'hunter2'", "[prod]\nmysql = u:hunter2@h", "[prod]\nconfirm = 'hunter2'"] {
            let error = read(wrong).unwrap_err();
            assert!(error.starts_with("line 2 ") && !error.contains("hunter2"), "{error}");
        }
    }
}
