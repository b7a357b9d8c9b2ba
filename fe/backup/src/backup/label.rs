//! The parts of the labels of scheduled snapshots. Pure.

use coffer_table::name::is_name_char;

/// Bytes of the schedule name, and of the database name, that go into a label. Labels have at most 128 characters.
const LABEL_PART_BYTES: usize = 48;

/// Encodes a name for use in a label. Retention relies on every label of a schedule starting with its encoded name.
pub fn label_part(name: &str) -> String {
    let fitting = name.char_indices().take_while(|(at, c)| at + c.len_utf8() <= LABEL_PART_BYTES);
    fitting.map(|(_, c)| if is_name_char(c) { c } else { '_' }).chain(['_']).collect()
}
