//! Text from the cluster as markup: names that may wrap, and errors whose detail is folded.

use maud::{Html, html};

/// Words up to this length never wrap. Longer ones, such as paths and generated labels, get break opportunities.
const MAX_WORD_CHARS: usize = 20;
/// Ends the lead sentence of an error.
const DETAILS: &str = " Details: ";
/// A longer lead is cut, and the whole message is folded.
const MAX_LEAD_CHARS: usize = 300;

/// Text in which only long words can be broken, after punctuation where possible.
pub(crate) fn wrap(text: &str) -> Html {
    html! {
        @for word in text.split_inclusive(char::is_whitespace) {
            @if word.trim_end().chars().count() <= MAX_WORD_CHARS { (word) }
            @else { @for piece in pieces(word) { (piece) wbr; } }
        }
    }
}

fn pieces(word: &str) -> Vec<String> {
    let parts = word.split_inclusive(['/', '_', '.', ',', '=']).map(|part| part.chars().collect::<Vec<_>>());
    parts.flat_map(|part| part.chunks(MAX_WORD_CHARS).map(String::from_iter).collect::<Vec<_>>()).collect()
}

/// Splits a message into what is always shown and what is folded.
fn split(message: &str) -> (String, &str) {
    let (lead, detail) = message.split_once(DETAILS).unwrap_or((message, ""));
    match lead.char_indices().nth(MAX_LEAD_CHARS) {
        None => (lead.to_owned(), detail),
        Some((end, _)) => (format!("{} …", &lead[..lead[..end].rfind(' ').unwrap_or(end)]), message),
    }
}

/// An error or warning: its lead sentence, with the rest folded.
pub(crate) fn message(message: &str) -> Html {
    let (lead, detail) = split(message);
    html! {
        div.message {
            (wrap(&lead))
            @if !detail.is_empty() { details { summary { "Details" } (wrap(detail)) } }
        }
    }
}

/// A cell with one message per line, in small print.
pub(crate) fn notes(cell: &str) -> Html {
    html! { @for line in cell.lines() { div.note { (message(line)) } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_words_can_break() {
        assert_eq!(wrap("not scheduled <b>").into_string(), "not scheduled &lt;b&gt;");
        assert_eq!(pieces("hourly_shop_20261225T224531Z"), ["hourly_", "shop_", "20261225T224531Z"]);
        assert_eq!(pieces(&"é".repeat(21)), ["é".repeat(20), "é".to_owned()]);
    }

    #[test]
    fn the_detail_is_folded_and_nothing_is_lost() {
        assert_eq!(split("Denied. Details: a Details: b"), ("Denied.".to_owned(), "a Details: b"));
        assert_eq!(split("Denied"), ("Denied".to_owned(), ""));
        let long = "né ".repeat(200);
        let (lead, detail) = split(&long);
        assert!(lead.ends_with("né …") && lead.chars().count() <= MAX_LEAD_CHARS + 2 && detail == long);
    }
}
