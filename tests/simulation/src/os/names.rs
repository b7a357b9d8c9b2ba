//! The name servers. The machine 10.1.2.3 is called `host-10-1-2-3`.

use crate::lock;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Mutex;
use std::time::Duration;

/// No packet arrives there.
pub(super) const DEAD_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 255, 255, 1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameTrouble {
    /// The first of two name servers is silent.
    Slow,
    Silent,
    /// Every answer starts with an address that is silent.
    DeadAddress,
}

static TROUBLE: Mutex<Option<NameTrouble>> = Mutex::new(None);

pub(crate) fn set_trouble(trouble: Option<NameTrouble>) {
    *lock(&TROUBLE) = trouble;
}

pub(crate) fn name_of(machine: Ipv4Addr) -> String {
    format!("host-{machine}").replace('.', "-")
}

/// Has the delays of glibc.
pub(super) async fn look_up(name: String) -> io::Result<Vec<IpAddr>> {
    let machine = name.trim_start_matches("host-").replace('-', ".").parse().map_err(|_| io::ErrorKind::NotFound)?;
    let (delay_s, answer) = match *lock(&TROUBLE) {
        None => return Ok(vec![machine]),
        Some(NameTrouble::DeadAddress) => return Ok(vec![DEAD_ADDRESS.into(), machine]),
        Some(NameTrouble::Slow) => (5, Ok(vec![machine])),
        Some(NameTrouble::Silent) => (20, Err(io::ErrorKind::TimedOut.into())),
    };
    tokio::time::sleep(Duration::from_secs(delay_s)).await;
    answer
}
