//! UTC offsets from the host's time zone database (`TZDIR` or `/usr/share/zoneinfo`), which is updated more often than Coffer.
//! Zones that the host lacks use the rules compiled into chrono-tz.

use arrow::array::timezone::Tz;
use chrono::{DateTime, Offset, TimeZone as _};
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use std::cell::RefCell;
use std::fmt::Write;
use std::time::{Duration, Instant};

/// How long a thread caches a zone. It expires so that updated rules apply without a restart.
const CACHE_FOR: Duration = Duration::from_secs(10);
/// Maximum number of zones cached per thread.
const MAX_CACHED: usize = 16;

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

/// A per-thread zone cache. Loads and queries convert every row, and must not lock the zone database each time.
#[derive(Default)]
struct Cache {
    /// A reusable buffer for the zone's name, which is all that [`Tz`] exposes.
    name: String,
    /// The cached rules by zone name; `None` for a zone that the host lacks.
    zones: Vec<(String, Option<TimeZone>)>,
    filled: Option<Instant>,
}

impl Cache {
    fn rules(&mut self, database: &TimeZoneDatabase, zone: Tz) -> Option<&TimeZone> {
        self.name.clear();
        write!(self.name, "{zone}").ok()?;
        if self.name == "UTC" || self.name.starts_with(['+', '-']) {
            return None;
        }
        if self.zones.len() > MAX_CACHED || self.filled.is_none_or(|filled| filled.elapsed() > CACHE_FOR) {
            (self.zones, self.filled) = (Vec::new(), Some(Instant::now()));
        }
        let at = self.zones.iter().position(|(name, _)| *name == self.name).unwrap_or_else(|| {
            self.zones.push((self.name.clone(), database.get(&self.name).ok()));
            self.zones.len() - 1
        });
        self.zones[at].1.as_ref()
    }

    fn offset(&mut self, database: &TimeZoneDatabase, utc_s: i64, zone: Tz) -> Option<i64> {
        let utc = DateTime::from_timestamp(utc_s, 0)?.naive_utc();
        let seconds = match self.rules(database, zone) {
            Some(rules) => {
                let within = utc_s.clamp(Timestamp::MIN.as_second(), Timestamp::MAX.as_second());
                rules.to_offset(Timestamp::from_second(within).ok()?).seconds()
            }
            None => zone.offset_from_utc_datetime(&utc).fix().local_minus_utc(),
        };
        Some(seconds.into())
    }
}

/// A zone's UTC offset in seconds at the Unix time `utc_s`.
pub(crate) fn offset(utc_s: i64, zone: Tz) -> Option<i64> {
    CACHE.with_borrow_mut(|cache| cache.offset(jiff::tz::db(), utc_s, zone))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A version 1 TZif file with one offset and no transitions.
    fn tzif(offset: i32) -> Vec<u8> {
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        [b"TZif".as_slice(), &[0; 16], &counts, &offset.to_be_bytes(), &[0, 0], b"MST\0"].concat()
    }

    #[test]
    fn the_rules_of_the_host_win_and_the_bundled_ones_fill_its_gaps() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("America")).unwrap();
        std::fs::write(dir.path().join("America/Vancouver"), tzif(-7 * 3_600)).unwrap();
        let (host, january) = (TimeZoneDatabase::from_dir(dir.path()).unwrap(), 1_800_000_000);
        let mut cache = Cache::default();
        for (name, hours) in
            [("America/Vancouver", -7), ("Europe/Berlin", 1), ("America/Vancouver", -7), ("-02:00", -2)]
        {
            assert_eq!(cache.offset(&host, january, name.parse().unwrap()), Some(hours * 3_600), "{name}");
        }
        let vancouver = "America/Vancouver".parse().unwrap();
        assert_eq!(cache.offset(&host, 253_402_300_799, vancouver), Some(-7 * 3_600), "the last second of 9999");
        let without_host = Cache::default().offset(&TimeZoneDatabase::none(), 1_700_000_000, vancouver);
        assert_eq!(without_host, Some(-8 * 3_600));
    }
}
