//! Decides how fast background work may go, from the host's pressure and the activity of users. Pure.
//!
//! Each resource has a limit of its own. It is halved after every interval in which users were served while tasks waited too
//! long for that resource, and grows by a quarter after any other, until it no longer restricts anything. Without users there
//! is no limit, because the pressure then comes from the background work itself.

use super::pressure::Stalls;
use std::time::Duration;
use tokio::time::Instant;

const MIB: f64 = (1 << 20) as f64;
/// The lowest rate under CPU pressure, for each core.
const CPU_FLOOR_PER_CORE: f64 = 40.0 * MIB;
/// The lowest rate under disk pressure.
const DISK_FLOOR: f64 = 32.0 * MIB;
/// The share of the time during which tasks may wait for a CPU.
const CPU_PRESSURE: f64 = 0.2;
/// The same for a disk. It is higher, because every read that misses the page cache counts, even on an idle disk.
const DISK_PRESSURE: f64 = 0.5;
/// How often the limits are adjusted.
const INTERVAL: Duration = Duration::from_millis(100);
/// For how long a load or query counts as activity.
const USERS_LINGER: Duration = Duration::from_secs(1);
/// A limit is lifted when it exceeds the actual rate by this factor.
const SLACK: f64 = 4.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Cpu,
    Disk,
}

#[derive(Debug, Clone, Copy)]
struct Limit {
    resource: Resource,
    floor: f64,
    bytes_per_second: Option<f64>,
}

impl Limit {
    fn adjust(&mut self, is_pressed: bool, rate: f64) {
        self.bytes_per_second = match self.bytes_per_second {
            limit if is_pressed => Some((limit.map_or(rate, |limit| limit.min(rate)) / 2.0).max(self.floor)),
            limit => limit.map(|limit| limit * 1.25).filter(|limit| *limit <= SLACK * rate),
        };
    }
}

/// The start of the current interval.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    stalls: Option<Stalls>,
}

#[derive(Debug)]
pub(super) struct Pacer {
    limits: [Limit; 2],
    sample: Option<Sample>,
    /// The bytes admitted in the current interval.
    bytes: u64,
    /// The number of loads and queries that are being served.
    users: usize,
    last_user: Option<Instant>,
    /// When the bytes that have been admitted so far are paid for.
    next: Instant,
    /// When work last had to wait, and for which limit.
    last_wait: Option<(Instant, Resource, f64)>,
}

impl Pacer {
    pub(super) fn new(cores: usize, now: Instant) -> Pacer {
        let floors = [(Resource::Cpu, CPU_FLOOR_PER_CORE * cores as f64), (Resource::Disk, DISK_FLOOR)];
        let limits = floors.map(|(resource, floor)| Limit { resource, floor, bytes_per_second: None });
        Pacer { limits, sample: None, bytes: 0, users: 0, last_user: None, next: now, last_wait: None }
    }

    pub(super) fn begin_user(&mut self) {
        self.users += 1;
    }

    pub(super) fn end_user(&mut self, now: Instant) {
        (self.users, self.last_user) = (self.users - 1, Some(now));
    }

    /// How long work on `bytes` has to wait. `stalls` is called at most once per interval, and only while there are users.
    pub(super) fn delay(&mut self, bytes: u64, now: Instant, stalls: impl FnOnce() -> Option<Stalls>) -> Duration {
        if self.users == 0 && self.last_user.is_none_or(|last| now >= last + USERS_LINGER) {
            self.limits.iter_mut().for_each(|limit| limit.bytes_per_second = None);
            self.sample = None;
            return Duration::ZERO;
        }
        if self.sample.is_none_or(|sample| now >= sample.at + INTERVAL) {
            self.adjust(Sample { at: now, stalls: stalls() });
        }
        self.bytes += bytes;
        let limits = self.limits.iter().filter_map(|limit| Some((limit.resource, limit.bytes_per_second?)));
        let Some((resource, limit)) = limits.min_by(|a, b| a.1.total_cmp(&b.1)) else { return Duration::ZERO };
        let turn = self.next.max(now);
        self.next = turn + Duration::from_secs_f64(bytes as f64 / limit);
        if turn > now {
            self.last_wait = Some((turn, resource, limit));
        }
        turn - now
    }

    fn adjust(&mut self, end: Sample) {
        let bytes = std::mem::take(&mut self.bytes);
        let Some(start) = self.sample.replace(end) else { return };
        let seconds = (end.at - start.at).as_secs_f64();
        for limit in &mut self.limits {
            let share = |waited: Duration| waited.as_secs_f64() / seconds;
            let is_pressed = match (limit.resource, start.stalls.zip(end.stalls)) {
                (Resource::Cpu, Some((start, end))) => share(end.cpu.saturating_sub(start.cpu)) > CPU_PRESSURE,
                (Resource::Disk, Some((start, end))) => share(end.disk.saturating_sub(start.disk)) > DISK_PRESSURE,
                // Without PSI, the host counts as busy whenever it has users.
                (resource, None) => resource == Resource::Cpu,
            };
            limit.adjust(is_pressed, bytes as f64 / seconds);
        }
    }

    /// The limit that has delayed work within the last second, in bytes per second.
    pub(super) fn holding_back(&self, now: Instant) -> Option<(Resource, f64)> {
        self.last_wait.filter(|(at, ..)| now < *at + USERS_LINGER).map(|(_, resource, limit)| (resource, limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: u64 = 1 << 19;
    /// The work's own speed, in MiB/s.
    const FULL_SPEED: f64 = 1_000.0;

    struct Host {
        pacer: Pacer,
        now: Instant,
        stalls: Stalls,
    }

    impl Host {
        fn new() -> Host {
            let now = Instant::now();
            Host { pacer: Pacer::new(2, now), now, stalls: Stalls::default() }
        }

        /// Works for ten seconds, and returns the MiB/s of the last five. `pressure` gives the shares of CPU and disk stalls
        /// at a rate.
        fn run(&mut self, pressure: impl Fn(f64) -> Option<(f64, f64)>) -> u32 {
            let (began, mut bytes, mut last) = (self.now, 0, Some((0.0, 0.0)));
            while self.now < began + Duration::from_secs(10) {
                let delay = self.pacer.delay(CHUNK, self.now, || last.map(|_| self.stalls));
                let took = delay.max(Duration::from_secs_f64(0.5 / FULL_SPEED));
                last = pressure(0.5 / took.as_secs_f64());
                let (cpu, disk) = last.unwrap_or_default();
                self.stalls.cpu += took.mul_f64(cpu);
                self.stalls.disk += took.mul_f64(disk);
                self.now += took;
                bytes += if self.now > began + Duration::from_secs(5) { CHUNK } else { 0 };
            }
            (bytes as f64 / MIB / 5.0).round() as u32
        }

        fn cause(&self) -> Option<Resource> {
            self.pacer.holding_back(self.now).map(|(resource, _)| resource)
        }
    }

    #[test]
    fn work_is_held_back_only_while_there_are_both_users_and_pressure() {
        let mut host = Host::new();
        assert_eq!((host.run(|_| Some((1.0, 1.0))), host.cause()), (1_000, None));
        host.pacer.begin_user();
        assert_eq!((host.run(|_| Some((0.1, 0.4))), host.cause()), (1_000, None));
        assert_eq!((host.run(|_| Some((1.0, 0.0))), host.cause()), (80, Some(Resource::Cpu)));
        assert_eq!((host.run(|_| Some((1.0, 1.0))), host.cause()), (32, Some(Resource::Disk)));
        assert_eq!((host.run(|_| Some((0.0, 0.0))), host.cause()), (1_000, None));
        assert_eq!((host.run(|_| None), host.cause()), (80, Some(Resource::Cpu)));
        host.pacer.end_user(host.now);
        assert_eq!((host.run(|_| Some((1.0, 1.0))), host.cause()), (1_000, None));
    }

    #[test]
    fn the_rate_settles_where_the_disk_is_busy_about_half_of_the_time() {
        let mut host = Host::new();
        host.pacer.begin_user();
        let rate = host.run(|rate| Some((0.0, (rate / 400.0).min(1.0))));
        assert!((120..=220).contains(&rate), "{rate}");
    }

    #[test]
    fn all_transfers_share_the_rate_and_unused_time_allows_no_burst() {
        let mut host = Host::new();
        host.pacer.begin_user();
        host.run(|_| None);
        let later = host.now + Duration::from_secs(60);
        assert_eq!([(); 3].map(|()| host.pacer.delay(20 << 20, later, || None).as_millis()), [0, 250, 500]);
    }
}
