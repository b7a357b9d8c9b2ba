//! An empty crate. Every crate depends on it, so `cargo test -p X` enables the same features as a workspace build.
