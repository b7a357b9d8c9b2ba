//! Checks whether local processes can write to their configured directories. That depends on ownership, and on systemd,
//! which makes most of the file system read-only for a unit. A running process's user and mounts are read from `/proc`;
//! if the process is not running, they are derived from its unit's settings.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The write and execute permission bits, which are needed to modify a directory.
const WRITE_AND_EXECUTE: u32 = 0o3;

/// The user, groups and writable paths of a frontend, backend or broker process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProcessAccess {
    /// Display name, such as `coffer-be`.
    name: String,
    uid: u32,
    groups: Vec<u32>,
    view: FileSystemView,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum FileSystemView {
    /// The text of `/proc/PID/mountinfo`.
    Mounts(String),
    /// Only paths below these directories are writable.
    Only(Vec<PathBuf>),
    All,
}

impl ProcessAccess {
    /// Inspect the process that runs with this configuration, or else its systemd unit. `None` if neither exists.
    pub(super) fn of(role: &str, config: &Path, running: &[(u32, String)]) -> Option<ProcessAccess> {
        let name = format!("coffer-{role}");
        let own = running.iter().filter(|(_, running)| *running == name);
        own.filter_map(|(pid, _)| process(*pid, &name, config)).next().or_else(|| unit(&name))
    }

    /// Why the process cannot write to `dir`, and the suggested fix.
    pub(super) fn write_blocker(&self, dir: &Path) -> Option<(String, String)> {
        let meta = dir.metadata().ok()?;
        let real = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        self.judge(&real, (meta.uid(), meta.gid()), meta.mode())
    }

    /// Why the process cannot read an owner-only file, and the suggested fix.
    pub(super) fn read_blocker(&self, file: &Path) -> Option<(String, String)> {
        let owner = file.metadata().ok()?.uid();
        (self.uid != 0 && self.uid != owner).then(|| {
            let (name, shown) = (&self.name, file.display());
            (format!("{name} cannot read it: it is owned by user {owner}"), format!("chown coffer: {shown}"))
        })
    }

    fn judge(&self, dir: &Path, (uid, gid): (u32, u32), mode: u32) -> Option<(String, String)> {
        let (name, shown) = (&self.name, dir.display());
        let bits = match (self.uid == uid, self.groups.contains(&gid)) {
            (true, _) => mode >> 6,
            (false, true) => mode >> 3,
            (false, false) => mode,
        };
        if self.uid != 0 && bits & WRITE_AND_EXECUTE != WRITE_AND_EXECUTE {
            let found = format!("{name} cannot write there: it is owned by user {uid} with mode {:o}", mode & 0o7777);
            return Some((found, format!("chown coffer: {shown}; chmod 700 {shown}")));
        }
        let closed = match &self.view {
            FileSystemView::Mounts(text) => is_read_only(text, dir),
            FileSystemView::Only(paths) => !paths.iter().any(|path| dir.starts_with(path)),
            FileSystemView::All => false,
        };
        closed.then(|| {
            let found = format!("{name} cannot write there: it is read-only for its systemd unit");
            (found, format!("run systemctl edit {name}, add ReadWritePaths=-{shown} under [Service], and restart it"))
        })
    }
}

fn process(pid: u32, name: &str, config: &Path) -> Option<ProcessAccess> {
    let read = |file: &str| std::fs::read(format!("/proc/{pid}/{file}")).ok();
    let text = |file: &str| Some(String::from_utf8_lossy(&read(file)?).into_owned());
    let config = config.display().to_string();
    text("cmdline")?.split('\0').find(|argument| argument.ends_with(&config))?;
    let (uid, groups) = identity(&text("status")?)?;
    Some(ProcessAccess { name: name.to_owned(), uid, groups, view: FileSystemView::Mounts(text("mountinfo")?) })
}

/// Parse the effective user id and the groups from `/proc/PID/status`.
fn identity(status: &str) -> Option<(u32, Vec<u32>)> {
    let numbers = |field: &str| -> Option<Vec<u32>> {
        let line = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some(line.split_ascii_whitespace().filter_map(|number| number.parse().ok()).collect())
    };
    let mut groups = numbers("Groups:")?;
    groups.push(*numbers("Gid:")?.get(1)?);
    Some((*numbers("Uid:")?.get(1)?, groups))
}

/// Whether `dir` is on a read-only mount, according to the text of `/proc/PID/mountinfo`.
fn is_read_only(mounts: &str, dir: &Path) -> bool {
    let mut found = (0, false);
    for line in mounts.lines() {
        let (own, of_file_system) = line.split_once(" - ").unwrap_or((line, ""));
        let mut fields = own.split(' ').skip(4);
        let (Some(point), Some(options)) = (fields.next(), fields.next()) else { continue };
        let point = point.replace("\\040", " ");
        // The longest mount point wins, and a later mount hides an earlier one at the same path.
        if dir.starts_with(&point) && point.len() >= found.0 {
            let read_only = |options: &str| options.split(',').any(|option| option == "ro");
            found = (point.len(), read_only(options) || of_file_system.split(' ').next_back().is_some_and(read_only));
        }
    }
    found.1
}

fn unit(name: &str) -> Option<ProcessAccess> {
    let properties = "--property=LoadState,User,ProtectSystem,ReadWritePaths";
    let shown = Command::new("systemctl").args(["show", properties, name]).output().ok()?;
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    of_unit(name, &String::from_utf8_lossy(&shown.stdout), &users)
}

/// Builds a [`ProcessAccess`] from the output of `systemctl show` and the text of `/etc/passwd`.
fn of_unit(name: &str, shown: &str, users: &str) -> Option<ProcessAccess> {
    let value = |key: &str| shown.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value("LoadState").filter(|state| *state == "loaded")?;
    let user = value("User").filter(|user| !user.is_empty()).unwrap_or("root");
    let mut fields = users.lines().find(|line| line.split(':').next() == Some(user))?.split(':').skip(2);
    let (uid, gid) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let paths = value("ReadWritePaths").unwrap_or_default().split(' ').map(|path| path.trim_start_matches(['-', '+']));
    let sees = match value("ProtectSystem") {
        Some("strict") => FileSystemView::Only(paths.filter(|path| !path.is_empty()).map(PathBuf::from).collect()),
        _ => FileSystemView::All,
    };
    Some(ProcessAccess { name: name.to_owned(), uid, groups: vec![gid], view: sees })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "1 0 8:1 / / ro,relatime shared:1 - ext4 /dev/sda1 rw\n\
                          2 1 8:1 /var/lib/coffer/be /var/lib/coffer/be rw,relatime - ext4 /dev/sda1 rw\n\
                          3 1 8:2 / /my\\040disk rw - xfs /dev/sdb1 ro,attr2\n";

    fn said(writer: &ProcessAccess, dir: &str, owner: (u32, u32), mode: u32) -> String {
        writer
            .judge(Path::new(dir), owner, mode)
            .map(|(found, advice)| format!("{found} -> {advice}"))
            .unwrap_or_default()
    }

    #[test]
    fn the_mount_that_covers_a_directory_decides() {
        for (dir, read_only) in [
            ("/srv/backups", true),
            ("/var/lib/coffer/be", false),
            ("/var/lib/coffer/be/data", false),
            ("/var/lib/coffer/beyond", true),
            ("/my disk/x", true),
        ] {
            assert_eq!(is_read_only(MOUNTS, Path::new(dir)), read_only, "{dir}");
        }
        assert!(!is_read_only(&format!("{MOUNTS}4 1 8:2 / / rw - xfs /dev/sdb1 rw"), Path::new("/srv")));
    }

    #[test]
    fn a_unit_can_write_listed_paths_that_its_user_owns() {
        let users = "root:x:0:0:root:/root:/bin/sh\ncoffer:x:998:997:Coffer:/var/lib/coffer:/usr/sbin/nologin\n";
        let shown = "LoadState=loaded\nUser=coffer\nProtectSystem=strict\nReadWritePaths=/var/lib/coffer/be -/disk2\n";
        let writer = of_unit("coffer-be", shown, users).unwrap();
        assert_eq!(said(&writer, "/disk2/coffer", (998, 997), 0o40700), "");
        assert_eq!(said(&writer, "/disk2/coffer", (0, 997), 0o40770), "");
        assert!(
            said(&writer, "/disk2/coffer", (0, 0), 0o40755).contains("user 0 with mode 755 -> chown coffer: /disk2")
        );
        assert!(said(&writer, "/disk2/coffer", (998, 997), 0o40500).contains("mode 500"));
        assert!(said(&writer, "/disk3", (998, 997), 0o40700).contains("-> run systemctl edit coffer-be"));
        let plain = of_unit("coffer-be", &shown.replace("strict", "no"), users).unwrap();
        assert_eq!(said(&plain, "/disk3", (998, 997), 0o40700), "");
        assert_eq!(of_unit("coffer-be", "LoadState=not-found\nUser=\n", users), None);
        assert_eq!(of_unit("coffer-be", shown, "root:x:0:0::/root:/bin/sh"), None);
    }

    #[test]
    fn process_identity_is_read_from_proc() {
        let status = "Name:\tcoffer-be\nUid:\t1\t998\t1\t1\nGid:\t1\t997\t1\t1\nGroups:\t5 6 \n";
        assert_eq!(identity(status), Some((998, vec![5, 6, 997])));
        assert_eq!(identity("Name:\tx\n"), None);
        let (uid, groups) = identity(&std::fs::read_to_string("/proc/self/status").unwrap()).unwrap();
        let own = ProcessAccess { name: "x".to_owned(), uid, groups, view: FileSystemView::Mounts(MOUNTS.to_owned()) };
        let dir = tempfile::tempdir().unwrap();
        assert!(own.write_blocker(dir.path()).unwrap().0.contains("read-only for its systemd unit"));
        assert_eq!(own.read_blocker(dir.path()), None);
        let other = ProcessAccess { uid: uid + 1, ..own.clone() };
        assert!(other.read_blocker(dir.path()).unwrap().1.starts_with("chown coffer: "));
        assert_eq!(ProcessAccess { view: FileSystemView::All, ..own }.write_blocker(dir.path()), None);
    }
}
