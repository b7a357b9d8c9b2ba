//! Seeded mutation fuzzing of the parsers of stored objects: no input may cause a panic or a large allocation.
//!
//! `COFFER_FUZZ_INPUTS=0..1000000` selects the inputs, and `COFFER_FUZZ_TARGET=manifest` one parser. An input depends
//! only on its number, so a failure prints the two settings that reproduce it. Add `--nocapture` to see the counts.

#![allow(clippy::print_stdout, reason = "the test reports its counts")]

mod mutate;
mod targets;

use coffer_stdx::ErrorKind;
use futures::FutureExt;
use mutate::Random;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::time::Instant;
use targets::{Corpus, TARGETS};

const DEFAULT_INPUTS: Range<u64> = 0..3_000;
/// How far the peak address space may grow. Unlike resident memory, it includes allocations that are never touched.
const MAX_GROWTH_KIB: u64 = 32 << 10;

fn inputs() -> Range<u64> {
    let Ok(text) = std::env::var("COFFER_FUZZ_INPUTS") else { return DEFAULT_INPUTS };
    let (from, to) = text.split_once("..").expect("COFFER_FUZZ_INPUTS is a range such as 0..1000000");
    from.parse().unwrap()..to.parse().unwrap()
}

/// Reads a field of `/proc/self/status`, in KiB.
fn memory(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// One test runs all parsers, because memory is measured per process.
#[tokio::test]
async fn no_input_causes_a_panic_or_a_large_allocation() {
    let only = std::env::var("COFFER_FUZZ_TARGET").ok();
    let selected: Vec<_> = TARGETS.iter().filter(|(name, _)| only.as_ref().is_none_or(|only| only == name)).collect();
    assert!(!selected.is_empty(), "COFFER_FUZZ_TARGET is one of {:?}", TARGETS.map(|(name, _)| name));
    let corpus = Corpus::load().await;
    let limit = memory("VmPeak") + MAX_GROWTH_KIB;
    for (name, target) in selected {
        let (begun, mut accepted, mut refused) = (Instant::now(), 0_u64, 0_u64);
        for number in inputs() {
            let repeat = || format!("COFFER_FUZZ_TARGET={name} COFFER_FUZZ_INPUTS={number}..{}", number + 1);
            match AssertUnwindSafe(corpus.run(*target, &mut Random(number))).catch_unwind().await {
                Ok(Ok(())) => accepted += 1,
                Ok(Err(error)) if error.kind() != ErrorKind::Bug => refused += 1,
                Ok(Err(error)) => panic!("{}: bad input is reported as a defect: {error}", repeat()),
                Err(_) => panic!("{}: the parser panicked", repeat()),
            }
        }
        let (seconds, resident) = (begun.elapsed().as_secs_f64(), memory("VmHWM"));
        println!("{name}: {accepted} accepted, {refused} refused, {seconds:.1} s, peak RSS {resident} KiB");
        assert!(memory("VmPeak") <= limit, "{name}: an input of {:?} caused a large allocation", inputs());
        // A skewed ratio means that checksums reject every input, or that the mutations change nothing.
        let total = accepted + refused;
        assert!(total < 1_000 || accepted.min(refused) > total / 50, "{name}: {accepted} of {total} accepted");
    }
}
