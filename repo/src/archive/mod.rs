//! The archive of a continuous backup: the commits and catalog changes between snapshots.
//!
//! A *segment* holds the numbered [`Record`]s after one backup. Each record names the one before it, also across
//! segments, and an unbroken chain is a *timeline*. No snapshot references the archive.
//!
//! Modules, bottom to top: `ages`, `cuts` | `segment` | `ends`, `listing`, `write`, `replay` | `located`, `reader`.

mod ages;
mod cuts;
pub(crate) mod ends;
pub(crate) mod listing;
mod located;
mod reader;
pub(crate) mod replay;
pub(crate) mod segment;
mod write;

pub use crate::format::digest::TabletDigest;
pub use crate::format::head::{CompactHead, Series};
pub use crate::format::record::{Change, Link, Record, SegmentHead};
pub use located::{Ending, Located, RestorableRange};
pub use reader::TabletReader;
pub use replay::{MAX_REPLAYED_ITEMS, Point};
