//! Waiting on a blocking thread. A simulation runs one thread at a time, so it has to know when one waits.

use crate::simulation::{Simulator, is_active, simulator};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::mpsc::{Receiver, Sender};

/// Starts a dedicated thread, which is never joined.
pub fn spawn_thread(thread: std::thread::Builder, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    if is_active() {
        drop(tokio::task::spawn_blocking(work));
        return Ok(());
    }
    thread.spawn(work).map(drop)
}

/// [`Receiver::blocking_recv`].
pub fn recv<T>(receiver: &mut Receiver<T>) -> Option<T> {
    match simulator() {
        Some(simulator) => wait(simulator, receiver.recv()),
        None => receiver.blocking_recv(),
    }
}

/// [`Sender::blocking_send`].
pub fn send<T>(sender: &Sender<T>, value: T) -> Result<(), SendError<T>> {
    match simulator() {
        Some(simulator) => wait(simulator, sender.send(value)),
        None => sender.blocking_send(value),
    }
}

/// [`Handle::block_on`].
pub fn block_on<T>(runtime: &Handle, future: impl Future<Output = T>) -> T {
    match simulator() {
        Some(simulator) => wait(simulator, future),
        None => runtime.block_on(future),
    }
}

/// [`std::thread::sleep`].
pub fn sleep(duration: Duration) {
    match simulator() {
        Some(simulator) => wait(simulator, tokio::time::sleep(duration)),
        None => std::thread::sleep(duration),
    }
}

fn wait<T>(simulator: &dyn Simulator, future: impl Future<Output = T>) -> T {
    let (mut future, mut output) = (pin!(future), None);
    loop {
        simulator.wait(&mut |context| -> Poll<()> { future.as_mut().poll(context).map(|done| output = Some(done)) });
        if let Some(output) = output.take() {
            return output;
        }
    }
}
