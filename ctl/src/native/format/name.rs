//! A file name in a compact form, because a listing holds millions.

use super::layout::{self, Md5};
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// The 48 hex digits with which the names of a rowset's files start.
pub(crate) type RowsetId = [u64; 3];

/// `[<rowset>]<middle>[.<md5>]`. Names with one stem sort next to each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    // A flag, because an `Option` of this array would take eight bytes more.
    has_rowset: bool,
    rowset: RowsetId,
    middle: Arc<str>,
    md5: Option<[u8; 16]>,
}

impl Name {
    pub(crate) fn new(text: &str) -> Name {
        let (stem, md5) = layout::split_md5(text).map_or((text, None), |(stem, md5)| (stem, Some(md5.to_be_bytes())));
        let (rowset, middle) = split_rowset(stem).unzip();
        Name {
            has_rowset: rowset.is_some(),
            rowset: rowset.unwrap_or_default(),
            middle: middle.unwrap_or(stem).into(),
            md5,
        }
    }

    /// Shares a middle such as `_0.dat` with the other names in `known`.
    pub(crate) fn interned(mut self, known: &mut HashSet<Arc<str>>) -> Name {
        match known.get(&self.middle) {
            Some(middle) => self.middle = Arc::clone(middle),
            None => known.extend(self.has_rowset.then(|| Arc::clone(&self.middle))),
        }
        self
    }

    pub(crate) fn md5(&self) -> Option<Md5> {
        self.md5.map(Md5::from_be_bytes)
    }

    pub(crate) fn rowset(&self) -> Option<RowsetId> {
        self.has_rowset.then_some(self.rowset)
    }

    /// The name without its MD5, if it has one.
    pub(crate) fn stem(&self) -> Option<String> {
        self.md5.map(|_| Name { md5: None, ..self.clone() }.to_string())
    }

    /// Whether the name has an MD5, and this text before that.
    pub(crate) fn has_extension(&self, extension: &str) -> bool {
        self.md5.is_some() && self.middle.ends_with(extension)
    }
}

fn split_rowset(stem: &str) -> Option<(RowsetId, &str)> {
    let (digits, rest) = stem.split_at_checked(48).filter(|(digits, _)| layout::is_hex(digits, 48))?;
    let word = |at: usize| u64::from_str_radix(&digits[at..at + 16], 16).ok();
    Some(([word(0)?, word(16)?, word(32)?], rest))
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rowset().into_iter().flatten().try_for_each(|word| write!(f, "{word:016x}"))?;
        f.write_str(&self.middle)?;
        self.md5().map_or(Ok(()), |md5| write!(f, ".{md5:032x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_prints_as_it_was_given() {
        for start in [String::new(), "0".repeat(48), "0a".repeat(25), "0A".repeat(24), format!("{}é", "1".repeat(47))]
        {
            for end in [String::new(), "_0.dat".to_owned(), format!("_0.dat.{:032}", 7), format!(".{:032}", 0)] {
                let text = format!("{start}{end}");
                assert_eq!(Name::new(&text).to_string(), text);
            }
        }
    }
}
