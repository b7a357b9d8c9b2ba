//! Converts a VERIFY or REPAIR statement to a job spec, and a spec to a repository check request.

use crate::backup::submit::properties::{lower_keys, none_left, timeout};
use crate::repository::properties::space_limit;
use crate::schedule::statement::label_part;
use coffer_fe_meta::catalog::drill::Drill;
use coffer_fe_meta::catalog::verify::{Share, VerifyMode, VerifySpec, VerifyTarget};
use coffer_fe_meta::error::{Context, Error, Result};
use coffer_fe_sql::ast::Verify;
use coffer_proto::ids::RepositoryId;
use coffer_repo::layout::check_timestamp;
use coffer_repo::verify::{Depth, Request, Scope, Selection};

const MILLION: u32 = 1_000_000;

/// Validates a VERIFY or REPAIR statement and builds its job spec. The random `salt` picks the packs of a sample.
pub fn spec(statement: &Verify, repository: RepositoryId, default_timeout_s: u64, salt: u64) -> Result<VerifySpec> {
    let mut left = lower_keys(&statement.properties);
    let timeout_s = timeout(left.remove("timeout"), default_timeout_s)?;
    let (mode, share) = match statement.repair {
        true => (VerifyMode::Repair, Share::All),
        false => {
            (mode(left.remove("mode"))?, left.remove("sample").map_or(Ok(Share::All), |text| sample(&text, salt))?)
        }
    };
    none_left(if statement.repair { "repair" } else { "verify" }, &left)?;
    statement.timestamp.iter().try_for_each(|timestamp| check_timestamp(timestamp))?;
    let target = match &statement.label {
        Some(label) => VerifyTarget::Snapshot { label: label.clone(), timestamp: statement.timestamp.clone() },
        None => VerifyTarget::Repository,
    };
    Ok(VerifySpec { repository, target, mode, share, timeout_s })
}

/// Takes the properties of a restore drill out of the statement, if it asks for one.
pub(super) fn split_drill(statement: &Verify) -> Result<(Verify, Option<Drill>)> {
    let mut properties = lower_keys(&statement.properties);
    if statement.repair || !properties.remove("mode").is_some_and(|mode| mode.trim().eq_ignore_ascii_case("restore")) {
        return Ok((statement.clone(), None));
    }
    if statement.label.is_none() || properties.contains_key("sample") {
        return Err(Error::invalid("The mode restore checks one whole snapshot; use VERIFY SNAPSHOT without sample"));
    }
    let limit = properties
        .remove("space_limit")
        .map(|text| space_limit(&text).context(|| format!("Invalid space_limit '{text}'")));
    let mut drill = Drill::default();
    drill.space_limit = limit.transpose()?;
    Ok((Verify { properties, ..statement.clone() }, Some(drill)))
}

fn mode(value: Option<String>) -> Result<VerifyMode> {
    match value.as_deref().map(|value| value.trim().to_ascii_lowercase()).as_deref() {
        None | Some("full") => Ok(VerifyMode::Full),
        Some("quick") => Ok(VerifyMode::Quick),
        Some(other) => Err(Error::invalid(format!("Invalid verify mode '{other}'; use quick, full or restore"))),
    }
}

fn sample(text: &str, salt: u64) -> Result<Share> {
    let percent = text.trim().strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| *percent > 0.0 && *percent <= 100.0).ok_or_else(|| {
        Error::invalid(format!("Invalid verify sample '{text}'; use a percentage above 0% and up to 100%, such as 5%"))
    })?;
    Ok(match ((percent * 10_000.0).round() as u32).max(1) {
        MILLION => Share::All,
        parts_per_million => Share::Sample { parts_per_million, salt },
    })
}

pub(crate) fn of(spec: &VerifySpec) -> Request {
    Request {
        scope: match spec.target.clone() {
            VerifyTarget::Repository => Scope::Repository,
            VerifyTarget::Snapshot { label, timestamp } => Scope::Label { label, timestamp },
            VerifyTarget::Schedule { id, name } => Scope::Schedule { id, label_prefix: label_part(&name) },
        },
        depth: match spec.mode {
            VerifyMode::Quick => Depth::Quick,
            VerifyMode::Full | VerifyMode::Repair => Depth::Full,
        },
        selection: match spec.share {
            Share::All => Selection::All,
            Share::Sample { parts_per_million, salt } => Selection::Sample { parts_per_million, salt },
            Share::Turn { first, last, .. } => Selection::Range { first, last },
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(repair: bool, pairs: &[(&str, &str)]) -> Result<(VerifyMode, Share)> {
        let properties = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let statement = Verify { repair, repository: "r".to_owned(), label: None, timestamp: None, properties };
        spec(&statement, RepositoryId(1), 600, 7).map(|spec| (spec.mode, spec.share))
    }

    #[test]
    fn modes_and_samples_are_read_and_bad_ones_refused() {
        assert_eq!(read(false, &[]).unwrap(), (VerifyMode::Full, Share::All));
        assert_eq!(read(false, &[("MODE", "Quick"), ("sample", "100%")]).unwrap(), (VerifyMode::Quick, Share::All));
        assert_eq!(read(false, &[("sample", "0.5 %")]).unwrap().1, Share::Sample { parts_per_million: 5_000, salt: 7 });
        for sample in ["5", "0%", "-1%", "101%", "NaN%", "%", ""] {
            assert!(read(false, &[("sample", sample)]).unwrap_err().message().contains("such as 5%"), "{sample}");
        }
        assert!(read(false, &[("mode", "deep")]).is_err() && read(false, &[("other", "1")]).is_err());
        assert!(read(true, &[("sample", "5%")]).unwrap_err().message().contains("Unknown repair job properties"));
    }
}
