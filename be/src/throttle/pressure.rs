//! Reads the kernel's pressure stall information (PSI): for how long tasks on this host have waited for a CPU or a disk.

use std::time::Duration;

/// The time since boot during which at least one task has waited.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stalls {
    pub(super) cpu: Duration,
    pub(super) disk: Duration,
}

/// `None` if the kernel has no PSI, or it is switched off.
pub(super) fn read() -> Option<Stalls> {
    let of = |path: &str| total(&std::fs::read_to_string(path).ok()?);
    Some(Stalls { cpu: of("/proc/pressure/cpu")?, disk: of("/proc/pressure/io")? })
}

fn total(text: &str) -> Option<Duration> {
    let fields = text.lines().find_map(|line| line.strip_prefix("some "))?;
    fields.split(' ').find_map(|field| field.strip_prefix("total=")?.parse().ok()).map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_of_partial_stalls_is_read() {
        let text =
            "some avg10=3.42 avg60=3.81 avg300=1.16 total=4971354\nfull avg10=0.09 avg60=0.49 avg300=0.18 total=17\n";
        assert_eq!(total(text), Some(Duration::from_micros(4_971_354)));
        assert_eq!(total("full total=17\nsome avg10=0.00"), None);
    }
}
