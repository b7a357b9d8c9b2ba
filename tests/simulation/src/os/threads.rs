//! Runs a process's blocking threads one at a time.
//!
//! Tokio starts a new thread for every blocking task, because idle threads end at once. Each waits for its turn
//! before it takes a task, and gives the turn back when it ends or [waits](wait).

use crate::lock;
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

const STACK_BYTES: usize = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Running,
    /// Running, only to unwind its stack.
    Dying,
    Ended,
}

struct Thread {
    state: Mutex<State>,
    changed: Condvar,
    pool: Weak<Threads>,
}

#[derive(Default)]
pub(super) struct Threads {
    /// Requested by Tokio, and not yet claimed by a thread of the real system.
    unclaimed: Mutex<VecDeque<Arc<Thread>>>,
    runnable: Mutex<VecDeque<Arc<Thread>>>,
    alive: Mutex<Vec<Arc<Thread>>>,
}

thread_local! {
    static THIS: OnceCell<Arc<Thread>> = const { OnceCell::new() };
}

impl Thread {
    fn set(&self, state: State) {
        *lock(&self.state) = state;
        self.changed.notify_one();
    }

    fn wait_while(&self, waits: impl Fn(State) -> bool) -> State {
        *self.changed.wait_while(lock(&self.state), |state| waits(*state)).unwrap_or_else(PoisonError::into_inner)
    }

    fn give_turn(&self, turn: State) {
        if *lock(&self.state) != State::Ended {
            self.set(turn);
            self.wait_while(|state| state == turn);
        }
    }
}

impl Wake for Thread {
    fn wake(self: Arc<Self>) {
        if let Some(pool) = self.pool.upgrade() {
            lock(&pool.runnable).push_back(self);
        }
    }
}

impl Threads {
    /// Takes control of the blocking threads of the runtime that `builder` will make.
    pub(super) fn control(builder: &mut tokio::runtime::Builder) -> Arc<Threads> {
        let threads = Arc::new(Threads::default());
        let (requests, starts) = (Arc::clone(&threads), Arc::clone(&threads));
        builder.thread_keep_alive(Duration::ZERO).thread_stack_size(STACK_BYTES);
        // Of Tokio's hooks, only this one runs on the thread that spawns the task.
        builder.thread_name_fn(move || {
            let (state, pool) = (Mutex::new(State::Waiting), Arc::downgrade(&requests));
            let thread = Arc::new(Thread { state, changed: Condvar::new(), pool });
            lock(&requests.unclaimed).push_back(Arc::clone(&thread));
            lock(&requests.runnable).push_back(Arc::clone(&thread));
            lock(&requests.alive).push(thread);
            "blocking".to_owned()
        });
        builder.on_thread_start(move || {
            let thread = lock(&starts.unclaimed).pop_front().expect("Tokio names a thread before it starts it");
            thread.wait_while(|state| state == State::Waiting);
            THIS.with(|this| drop(this.set(thread)));
        });
        builder.on_thread_stop(|| THIS.with(|this| this.get().iter().for_each(|thread| thread.set(State::Ended))));
        threads
    }

    pub(super) fn have_work(&self) -> bool {
        !lock(&self.runnable).is_empty()
    }

    /// Runs threads until all have ended or are waiting.
    pub(super) fn run(&self) {
        let next = || lock(&self.runnable).pop_front();
        while let Some(thread) = next() {
            thread.give_turn(State::Running);
        }
        lock(&self.alive).retain(|thread| *lock(&thread.state) != State::Ended);
    }

    /// Unwinds the waiting threads, which closes their files.
    pub(super) fn kill(&self) {
        let alive = std::mem::take(&mut *lock(&self.alive));
        alive.iter().for_each(|thread| thread.give_turn(State::Dying));
    }
}

/// Suspends this thread until `poll` is ready.
pub(super) fn wait(poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
    let Some(thread) = THIS.with(|this| this.get().cloned()) else {
        // An offline tool, such as the import of metadata, has a runtime of its own while the simulation stands still.
        return futures::executor::block_on(std::future::poll_fn(poll));
    };
    let waker = Waker::from(Arc::clone(&thread));
    while poll(&mut Context::from_waker(&waker)).is_pending() {
        if *lock(&thread.state) == State::Running {
            thread.set(State::Waiting);
        }
        if thread.wait_while(|state| state == State::Waiting) == State::Dying {
            std::panic::resume_unwind(Box::new("the process was killed"));
        }
    }
}
