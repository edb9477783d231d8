//! Dedicated threads for readers that live as long as their job, or that block under backpressure.
//!
//! The runtime's blocking pool is small, and also resolves host names. Long-lived readers would exhaust it and stall
//! other jobs indefinitely.

use std::panic::{AssertUnwindSafe, catch_unwind};

use weir_types::{Error, Result};

/// Runs `work` on a new, detached thread.
///
/// # Errors
/// `IO` if the thread cannot be started.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<()> {
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(work);
    started.map(drop).map_err(|error| Error::io(format!("could not start a thread for {name}"), &error))
}

/// Runs `work` and converts a panic to an error, so that a crashed reader is not mistaken for the end of its input.
///
/// # Errors
/// The error of `work`, or `INTERNAL` if it panics.
pub(crate) fn guarded(work: impl FnOnce() -> Result<()>) -> Result<()> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(Error::internal("the reader thread panicked")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_an_error_and_no_end() {
        assert_eq!(guarded(|| panic!("a defect")).unwrap_err().code, weir_types::Code::Internal);
    }
}
