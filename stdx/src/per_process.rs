//! Statics that simulated processes must not share, such as a limit on concurrent uploads.

use crate::simulation::{Leaked, simulator};
use std::ops::Deref;
use std::sync::LazyLock;

/// A lazily initialised static. In a simulation each process has its own value, and loses it when it crashes.
#[derive(Debug)]
pub struct PerProcess<T> {
    make: fn() -> T,
    value: LazyLock<T>,
}

impl<T> PerProcess<T> {
    /// A value that `make` creates on first use. Must be stored in a `static`, because its address identifies it.
    pub const fn new(make: fn() -> T) -> PerProcess<T> {
        PerProcess { make, value: LazyLock::new(make) }
    }
}

impl<T: Send + Sync + 'static> Deref for PerProcess<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let make = || -> Leaked { Box::leak(Box::new((self.make)())) };
        let simulated = simulator().map(|simulator| simulator.per_process(std::ptr::from_ref(self).addr(), &make));
        match simulated.and_then(|value| value.downcast_ref()) {
            Some(value) => value,
            None => &self.value,
        }
    }
}
