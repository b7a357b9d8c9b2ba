//! Searches cluster responses for the secrets that tests use. `tests/leaks` does the same for files.

use std::sync::LazyLock;

/// The secrets listed in `tests/leaks`.
static SECRETS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let script = std::fs::read_to_string(crate::crate_dir().join("leaks")).expect("tests/leaks is there");
    let list = script.lines().find_map(|line| line.strip_prefix("secrets=(")?.strip_suffix(')'));
    list.expect("tests/leaks has a list").split(' ').map(str::to_owned).collect()
});

/// Fail the test if `text` (an error, a SHOW result or a page) contains one of the secrets.
pub(crate) fn assert_no_secrets(text: &str) {
    let shown = SECRETS.iter().find(|secret| text.contains(secret.as_str()));
    assert!(shown.is_none(), "the secret {shown:?} is shown: {text}");
}
