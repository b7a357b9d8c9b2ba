//! The characters allowed in names and labels.

/// Whether a character may be part of a name or label: a letter, digit or combining mark of any script, `_` or `-`.
pub fn is_name_char(character: char) -> bool {
    character == '-' || unicode_ident::is_xid_continue(character)
}
