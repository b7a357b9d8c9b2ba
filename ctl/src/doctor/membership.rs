//! Distinguishes one cluster's processes from other Coffer processes on this machine by their listening ports.

use std::collections::BTreeSet;
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::Path;

/// The `st` column of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// The ports of the `addresses` whose host is this machine. Blocks on DNS lookups.
pub(super) fn local_ports<'a>(addresses: impl Iterator<Item = &'a str>) -> BTreeSet<u16> {
    let resolved = addresses.flat_map(|address| address.to_socket_addrs().into_iter().flatten());
    resolved.filter(|address| UdpSocket::bind((address.ip(), 0)).is_ok()).map(|address| address.port()).collect()
}

/// Whether the process listens on one of `ports`. If its sockets are hidden because another user owns it, returns
/// whether `ports` is non-empty and the process's command line names a file in `config_dir`.
pub(super) fn is_member(pid: u32, ports: &BTreeSet<u16>, config_dir: &Path) -> bool {
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{pid}/fd")) else {
        return !ports.is_empty() && read("cmdline").split('\0').any(|word| Path::new(word).starts_with(config_dir));
    };
    let open: BTreeSet<_> = descriptors.flatten().filter_map(|entry| entry.path().read_link().ok()).collect();
    let is_open = |inode: &str| open.contains(Path::new(&format!("socket:[{inode}]")));
    (read("net/tcp") + &read("net/tcp6"))
        .lines()
        .filter_map(listener)
        .any(|(port, inode)| ports.contains(&port) && is_open(inode))
}

/// The port and inode of a listening socket.
fn listener(line: &str) -> Option<(u16, &str)> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let port = u16::from_str_radix(fields.get(1)?.rsplit_once(':')?.1, 16).ok()?;
    (*fields.get(3)? == LISTEN).then_some((port, *fields.get(9)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_process_that_listens_is_a_member() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let ports = local_ports([address.to_string().as_str(), "192.0.2.1:1"].into_iter());
        assert_eq!(ports, [address.port()].into());
        let config = Path::new("/nonexistent");
        assert!(is_member(std::process::id(), &ports, config));
        assert!(!is_member(std::process::id(), &[1].into(), config));
        assert!(!is_member(std::os::unix::process::parent_id(), &ports, config));
    }
}
