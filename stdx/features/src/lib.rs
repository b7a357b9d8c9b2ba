//! Has no code. Every crate depends on it, so `cargo test -p X` selects the features of a workspace build.
