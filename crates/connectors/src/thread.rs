//! Threads for reading that lasts as long as a job, or waits as long as its rows do.
//!
//! A runtime's blocking threads are few, and addresses are looked up on them as well: whoever held one for so long would
//! keep other jobs waiting, and in the end for ever.

use std::panic::{AssertUnwindSafe, catch_unwind};

use weir_types::{Error, Result};

/// Runs `work` in a thread of its own, which ends with it.
///
/// # Errors
/// `IO` if the thread cannot be started.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<()> {
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(work);
    started.map(drop).map_err(|error| Error::io(format!("could not start a thread for {name}"), &error))
}

/// Makes an error of a panic: a reader that just stops would be taken to have come to its end.
///
/// # Errors
/// That of `work`, or `INTERNAL`.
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
