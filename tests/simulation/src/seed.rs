//! Runs one seed in this process.

use crate::arguments::Arguments;
use crate::planted::Plant;
use crate::{os, scenario, trace};
use std::io::Write;
use std::path::Path;

/// The test and the processes' tasks run on one thread, and unoptimised futures are large.
const STACK_BYTES: usize = 256 << 20;

/// Prints the counts as JSON, or else why the seed failed, and exits.
pub(crate) fn run(root: &Path, trace_file: &Path, arguments: Arguments) -> anyhow::Result<()> {
    arguments.plant.into_iter().for_each(Plant::activate);
    trace::start(trace_file, root)?;
    // Tokio would catch a task's panic, and Coffer would go on without that task.
    std::panic::set_hook(Box::new(|panic| fail(&format!("panic on {}: {panic}", os::events::running().machine))));
    let root = root.to_owned();
    let simulate = move || match os::run(scenario::run(&root, &arguments)) {
        Ok(()) => end(0, &serde_json::json!([os::events::awake_ms(), trace::counts()]).to_string()),
        Err(error) => fail(&format!("{error:#}")),
    };
    let ended = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(simulate)?.join();
    ended.map_err(|_| anyhow::anyhow!("the simulation panicked"))
}

fn fail(why: &str) {
    trace::note(format_args!("FAILED {why}"));
    end(1, why);
}

/// Does not wait for the processes' threads, which would never get their turn.
fn end(code: i32, text: &str) {
    let printed = writeln!(std::io::stdout(), "{text}");
    std::process::exit(if printed.is_ok() { code } else { 1 });
}
