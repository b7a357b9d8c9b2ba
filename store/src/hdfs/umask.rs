//! `fs.permissions.umask-mode`. In HDFS the client applies the umask, and hdfs-native leaves that to its caller.

use coffer_stdx::{Error, Result};

/// The permission bits that new files and directories do not get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Umask(u32);

impl Umask {
    pub(super) const PROPERTY: &str = "fs.permissions.umask-mode";
    /// Hadoop's default umask.
    pub(super) const DEFAULT: Umask = Umask(0o022);

    /// Parse the octal form, `027`, or the symbolic one, `u=rwx,g=rx,o=`. An empty value means the default.
    pub(super) fn parse(text: &str) -> Result<Umask> {
        if text.is_empty() {
            return Ok(Umask::DEFAULT);
        }
        let octal = u32::from_str_radix(text, 8).ok().filter(|mask| *mask <= 0o777);
        let mask = octal.or_else(|| text.split(',').try_fold(0, apply_clause).map(|allowed| !allowed & 0o777));
        mask.map(Umask).ok_or_else(|| {
            let name = Umask::PROPERTY;
            Error::invalid(format!("property '{name}' = '{text}' must be a umask such as 027 or u=rwx,g=rx,o="))
        })
    }

    pub(super) fn file_mode(self) -> u32 {
        0o666 & !self.0
    }

    pub(super) fn directory_mode(self) -> u32 {
        0o777 & !self.0
    }
}

/// Applies a symbolic clause such as `go=rx` to the permission bits `allowed`; `None` if the clause is malformed.
fn apply_clause(allowed: u32, clause: &str) -> Option<u32> {
    let (who, what) = clause.trim().split_once(['=', '+', '-'])?;
    let who = if who.is_empty() { "a" } else { who };
    let who = bits(who, &[('u', 0o700), ('g', 0o070), ('o', 0o007), ('a', 0o777)])?;
    let what = who & bits(what, &[('r', 0o444), ('w', 0o222), ('x', 0o111)])?;
    let kept = if clause.contains('=') { allowed & !who } else { allowed };
    Some(if clause.contains('-') { kept & !what } else { kept | what })
}

fn bits(letters: &str, table: &[(char, u32)]) -> Option<u32> {
    letters.chars().try_fold(0, |all, letter| Some(all | table.iter().find(|(known, _)| *known == letter)?.1))
}
