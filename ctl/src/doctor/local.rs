//! Checks this machine: configuration files, the directories, secrets and certificates that they refer to, free space,
//! and the open-file limits of running processes.

use super::finding::Finding;
use super::permissions::ProcessAccess;
use super::reach;
use coffer_proto::authority::Authority;
use coffer_proto::tls::{self, TlsConfig};
use coffer_stdx::{Error, Result};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Free space in percent below which a problem is reported.
const FREE_PROBLEM: u64 = 8;
/// Free space in percent below which a warning is reported.
const FREE_WARNING: u64 = 20;
/// Open-file limit below which a warning is reported, because a process with many tablets or connections would fail.
const MIN_OPEN_FILES: u64 = 65_536;
/// Each role, with its configuration options that name directories.
const ROLES: [(&str, &[&str]); 3] = [
    ("fe", &["meta_dir", "audit_dir", "local_roots"]),
    ("be", &["data_dirs", "local_roots"]),
    ("broker", &["local_roots"]),
];

pub(crate) fn check_machine(config_dir: &Path) -> Vec<Finding> {
    let (mut findings, running) = (Vec::new(), running());
    for (role, options) in ROLES {
        let path = config_dir.join(format!("{role}.toml"));
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        let about = path.display().to_string();
        let writer = ProcessAccess::of(role, &path, &running);
        match directories(&text, options) {
            Ok(found) => {
                findings.push(Finding::ok("config", &about, "is readable"));
                findings.extend(found.iter().map(|dir| directory(dir, writer.as_ref())));
            }
            Err(error) => {
                let advice = format!("correct the file; coffer-{role} cannot start with it");
                findings.push(Finding::problem("config", &about, error.message(), &advice));
            }
        }
        findings.extend(host(role, &text, &about));
        findings.extend(secret(&text, writer.as_ref()));
        findings.extend(metadata_key(&text, writer.as_ref()));
        findings.extend(certificates(&text, &about));
    }
    findings
}

pub(super) fn processes(wanted: impl Fn(u32) -> bool) -> Vec<Finding> {
    running().into_iter().filter(|(pid, _)| wanted(*pid)).filter_map(|(pid, name)| limits(pid, &name)).collect()
}

fn directories(text: &str, options: &[&str]) -> Result<Vec<PathBuf>> {
    let table: toml::Table =
        toml::from_str(text).map_err(|error| Error::invalid(error.to_string().trim().replace('\n', " ")))?;
    let mut found = Vec::new();
    for value in options.iter().filter_map(|option| table.get(*option)) {
        let texts = value.as_array().map_or_else(|| vec![value], |list| list.iter().collect());
        // A data directory may have a `,capacity:` suffix.
        let path = |text: &str| PathBuf::from(text.split(",capacity:").next().unwrap_or(text).trim_end());
        found.extend(texts.into_iter().filter_map(toml::Value::as_str).filter(|text| !text.is_empty()).map(path));
    }
    Ok(found)
}

/// Warn if a frontend advertises a loopback address, which other machines cannot reach.
fn host(role: &str, text: &str, about: &str) -> Option<Finding> {
    let table: toml::Table = toml::from_str(text).ok()?;
    let host = table.get("host").and_then(toml::Value::as_str).unwrap_or("127.0.0.1");
    let loopback = host == "localhost" || host.starts_with("127.");
    (role == "fe" && loopback).then(|| {
        let found =
            format!("host = {host:?} is a loopback address, which backends and clients on other machines cannot reach");
        Finding::warning("config", about, found, "set host to the name or address of this machine")
    })
}

/// The file that a configuration option names, unless this user lacks permission to read it.
fn secret_file(text: &str, option: &str) -> Option<String> {
    let table: toml::Table = toml::from_str(text).ok()?;
    let file = table.get(option).and_then(toml::Value::as_str).filter(|file| !file.is_empty())?;
    let hidden = std::fs::File::open(file).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied);
    (!hidden).then(|| file.to_owned())
}

fn secret(text: &str, reader: Option<&ProcessAccess>) -> Option<Finding> {
    let file = &secret_file(text, "cluster_secret_file")?;
    Some(match coffer_proto::secret::metrics_token_of(Path::new(file)) {
        Ok(_) => match reader.and_then(|reader| reader.read_blocker(Path::new(file))) {
            Some((found, advice)) => Finding::problem("secret", file, found, &advice),
            None => Finding::ok("secret", file, "is long enough, and only its owner can read it"),
        },
        Err(error) => {
            let advice = "put the same file on every machine, with mode 600 and owner coffer; see section 2 of the \
                          guide";
            Finding::problem("secret", file, error.message(), advice)
        }
    })
}

/// Checks the metadata key file, which decrypts repository secrets. A frontend needs it only once a repository is used.
fn metadata_key(text: &str, reader: Option<&ProcessAccess>) -> Option<Finding> {
    let file = &secret_file(text, "metadata_key_file")?;
    let advice = "copy it from another frontend, with mode 600 and owner coffer; see section 2 of the guide";
    Some(match std::fs::metadata(file) {
        Err(error) => Finding::problem("secret", file, error.to_string(), advice),
        Ok(seen) if seen.len() == 0 => Finding::problem("secret", file, "is empty", advice),
        Ok(seen) if seen.permissions().mode() & 0o077 != 0 => {
            Finding::problem("secret", file, "other users can access it", &format!("chmod 600 {file}"))
        }
        Ok(_) => match reader.and_then(|reader| reader.read_blocker(Path::new(file))) {
            Some((found, advice)) => Finding::problem("secret", file, found, &advice),
            None => Finding::ok("secret", file, "only its owner can read it"),
        },
    })
}

/// Check the certificates that a configuration names, if this user can read them.
fn certificates(text: &str, about: &str) -> Option<Finding> {
    let table: toml::Table = toml::from_str(text).ok()?;
    let config: TlsConfig = match table.get("tls")?.clone().try_into() {
        Ok(config) => config,
        Err(error) => {
            let found = format!("[tls]: {}", error.to_string().trim().replace('\n', " "));
            return Some(Finding::problem(
                "tls",
                about,
                found,
                "correct the [tls] section; the process cannot start with it",
            ));
        }
    };
    if config == TlsConfig::default() {
        return None;
    }
    let unseen = |file: &PathBuf| {
        std::fs::File::open(file).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
    };
    if unseen(&config.key_file) {
        return None;
    }
    let ends = || Authority::read(&config.ca_file)?.file_ends_within(&config.cert_file, reach::EXPIRY_WARNING);
    Some(match tls::check(&config) {
        Ok(()) if config.between_processes() && ends().is_ok_and(|ends| ends) => reach::expiry_warning(about),
        Ok(()) => Finding::ok("tls", about, "the certificate matches its key"),
        Err(error) => {
            let advice = "create the certificate and key with cofferctl certs, and give the key mode 600 and owner \
                          coffer";
            Finding::problem("tls", about, error.message(), advice)
        }
    })
}

/// The certificate and key files of a local process, if this user can read them.
pub(crate) fn certificate(config_dir: &Path) -> Option<(PathBuf, PathBuf)> {
    ROLES.iter().find_map(|(role, _)| {
        let table: toml::Table =
            toml::from_str(&std::fs::read_to_string(config_dir.join(format!("{role}.toml"))).ok()?).ok()?;
        let config: TlsConfig = table.get("tls")?.clone().try_into().ok()?;
        let usable = config.between_processes() && std::fs::File::open(&config.key_file).is_ok();
        usable.then_some((config.cert_file, config.key_file))
    })
}

fn directory(dir: &Path, writer: Option<&ProcessAccess>) -> Finding {
    let about = dir.display().to_string();
    match rustix::fs::statvfs(dir) {
        Err(error) => Finding::problem("disks", &about, error.to_string(), "create the directory with owner coffer"),
        Ok(_) if dir.metadata().is_ok_and(|meta| !meta.is_dir()) => {
            Finding::problem("disks", &about, "is not a directory", "set the option to a directory")
        }
        Ok(stat) if stat.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) => Finding::problem(
            "disks",
            &about,
            "is mounted read-only",
            "check the kernel log for disk errors, then remount it read-write",
        ),
        Ok(stat) => match writer.and_then(|writer| writer.write_blocker(dir)) {
            Some((found, advice)) => Finding::problem("disks", &about, found, &advice),
            None => space(&about, (stat.f_bavail, stat.f_blocks), (stat.f_favail, stat.f_files)),
        },
    }
}

/// Assess free space; `blocks` and `inodes` are (free, total) pairs.
fn space(about: &str, blocks: (u64, u64), inodes: (u64, u64)) -> Finding {
    let share = |(free, all): (u64, u64)| free.saturating_mul(100).checked_div(all).unwrap_or(100);
    let (bytes, files) = (share(blocks), share(inodes));
    let found = format!("{bytes} % of space and {files} % of inodes are free");
    match bytes.min(files) {
        free if free < FREE_PROBLEM => Finding::problem("disks", about, found, "free space or add a directory soon"),
        free if free < FREE_WARNING => Finding::warning("disks", about, found, "plan to add disk space"),
        _ => Finding::ok("disks", about, found),
    }
}

/// Pid and name of each Coffer process on this machine.
fn running() -> Vec<(u32, String)> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let named = pids.filter_map(|pid| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?.trim().to_owned();
        ROLES.iter().any(|(role, _)| name == format!("coffer-{role}")).then_some((pid, name))
    });
    named.collect()
}

fn limits(pid: u32, name: &str) -> Option<Finding> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    Some(judge_limits(&format!("{name} (process {pid})"), open_files(&text)?))
}

/// The soft limit of open files in the text of `/proc/<pid>/limits`.
fn open_files(text: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let soft = rest.split_whitespace().next()?;
    if soft == "unlimited" { Some(u64::MAX) } else { soft.parse().ok() }
}

fn judge_limits(about: &str, files: u64) -> Finding {
    if files >= MIN_OPEN_FILES {
        return Finding::ok("limits", about, format!("the limit of open files is {files}"));
    }
    let found = format!("the limit of open files is {files}, but {MIN_OPEN_FILES} are needed");
    Finding::warning(
        "limits",
        about,
        found,
        "set LimitNOFILE=1048576 in its unit, or use ulimit -n without systemd; the packaged units already set it, \
         so with those, raise the limit of the container or host",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn configurations_name_directories() {
        let text = "data_dirs = [\"/a\", \"/b,capacity:5\"]\nmeta_dir = \"/m\"\naudit_dir = \"\"\n";
        let found = directories(text, &["data_dirs", "meta_dir", "audit_dir", "other"]).unwrap();
        assert_eq!(found, [PathBuf::from("/a"), PathBuf::from("/b"), PathBuf::from("/m")]);
        assert!(directories("data_dirs = [", &["data_dirs"]).is_err());
    }

    #[test]
    fn local_misconfiguration_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("fe.toml", "meta_dir = [");
        write("be.toml", &format!("data_dirs = [{data:?}, {:?}]", dir.path().join("gone")));
        write("broker.toml", &format!("local_roots = [{:?}]", dir.path().join("be.toml")));
        let findings = check_machine(dir.path());
        let of = |part: &str| findings.iter().find(|f| format!("{} {}", f.about, f.found).contains(part)).unwrap();
        assert_eq!(of("fe.toml").level, Level::Problem);
        assert_eq!(of("/gone").level, Level::Problem);
        assert!(of("/be.toml is not a directory").advice.contains("set the option to a directory"));
        assert!(of("/data").found.contains("% of space"));
        assert_eq!(host("fe", "host = \"127.0.0.1\"", "f").unwrap().level, Level::Warning);
        assert_eq!(host("fe", "host = \"fe1\"", "f"), None);
        assert_eq!(host("be", "", "f"), None);
    }

    #[test]
    fn an_unusable_secret_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.secret");
        let look = || secret(&format!("cluster_secret_file = {file:?}"), None).unwrap();
        let key = || metadata_key(&format!("metadata_key_file = {file:?}"), None).unwrap();
        assert!(secret("", None).is_none() && secret("cluster_secret_file = \"\"", None).is_none());
        assert!(key().level == Level::Problem && key().advice.contains("another frontend"), "{:?}", key());
        assert!(look().level == Level::Problem && look().found.contains("cofferctl secret new"), "{:?}", look());
        crate::secret::make(&file).unwrap();
        assert_eq!((look().level, key().level), (Level::Ok, Level::Ok));
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
        assert!(key().level == Level::Problem && key().advice.contains("chmod 600"), "{:?}", key());
        assert!(look().level == Level::Problem && look().found.contains("chmod 600"), "{:?}", look());
        std::fs::write(&file, "").unwrap();
        assert!(key().level == Level::Problem && key().found == "is empty", "{:?}", key());
    }

    #[test]
    fn unusable_certificates_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        assert!(certificates("", "f").is_none() && certificates("[tls]\nca_file = ''", "f").is_none());
        let gone = format!("[tls]\ncert_file = {0:?}\nkey_file = {0:?}", dir.path().join("none.pem"));
        for (text, says) in [
            (gone.as_str(), "none.pem"),
            ("[tls]\nhttps = true", "tls.https needs a certificate"),
            ("[tls]\nhttp = true", "unknown field"),
        ] {
            let found = certificates(text, "f").unwrap();
            assert!(found.level == Level::Problem && found.found.contains(says), "{found:?}");
        }
    }

    #[test]
    fn free_space_and_file_limits_are_checked() {
        let level = |bytes, files| space("d", (bytes, 100), (files, 100)).level;
        assert_eq!((level(50, 50), level(10, 50), level(50, 2)), (Level::Ok, Level::Warning, Level::Problem));
        assert_eq!(space("d", (0, 0), (0, 0)).level, Level::Ok);
        let text = "Limit   Soft   Hard\nMax open files            1024                 4096                 files\n";
        assert_eq!(open_files(text), Some(1024));
        assert_eq!(open_files(&text.replace("1024", "unlimited")), Some(u64::MAX));
        assert_eq!((judge_limits("p", 1024).level, judge_limits("p", 70_000).level), (Level::Warning, Level::Ok));
    }
}
