//! Dedicated threads for readers that live as long as their job, or that block under backpressure.
//!
//! The runtime's blocking pool is small, and also resolves host names. Long-lived readers would exhaust it and stall
//! other jobs indefinitely.

use std::panic::{AssertUnwindSafe, catch_unwind};

use weir_types::{Error, Result};

/// The stack size of a reader, which equals that of a task slot. Readers evaluate expressions recursively, such as the
/// computed columns of a lookup table. Unused stack takes no physical memory.
const STACK_BYTES: usize = 32 << 20;

/// Runs `work` on a new, detached thread.
///
/// # Errors
/// `IO` if the thread cannot be started.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<()> {
    // The reader's events belong to the log of the job that starts it.
    let span = tracing::Span::current();
    let work = move || span.in_scope(work);
    let started = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(work);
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
    fn a_reader_can_recurse_beyond_the_default_stack() {
        fn recurse(levels: usize) {
            let mut frame = [0_u8; 8 << 10];
            std::hint::black_box(&mut frame);
            if levels > 0 {
                recurse(levels - 1);
            }
            std::hint::black_box(&mut frame);
        }
        let (done, is_done) = std::sync::mpsc::channel();
        let work = move || {
            recurse(1_000);
            done.send(()).unwrap();
        };
        spawn("deep", work).unwrap();
        is_done.recv().unwrap();
    }

    #[test]
    fn a_panic_is_an_error_and_no_end() {
        assert_eq!(guarded(|| panic!("a defect")).unwrap_err().code, weir_types::Code::Internal);
    }
}
