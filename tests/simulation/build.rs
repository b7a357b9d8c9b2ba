//! Links `random.c` in place of the system's source of random bytes.

fn main() {
    println!("cargo::rerun-if-changed=random.c");
    for object in cc::Build::new().file("random.c").warnings_into_errors(true).compile_intermediates() {
        println!("cargo::rustc-link-arg={}", object.display());
    }
    // The getrandom crate looks the function up at run time, or in version 0.2 makes the system call.
    println!("cargo::rustc-link-arg=-Wl,--export-dynamic-symbol=getrandom,--wrap=syscall");
}
