//! The cofferctl program; its commands are in the library.

fn main() -> std::process::ExitCode {
    coffer_ctl::run_cofferctl()
}
