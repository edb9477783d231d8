//! Runs the planner on its own thread, within fixed limits on memory and stack.

use weir_functions::budget::{self, Budget, Cancellation, Interruption};
use weir_types::{Code, Error, Result};

use crate::error::too_deep;

/// The planner thread's stack size. Weir, sqlparser and DataFusion recurse over syntax trees, which can be deep.
const STACK_BYTES: usize = 64 << 20;

/// The maximum total size of the expressions, columns and strings that planning one script builds, including copies.
const PLAN_BYTES_MAX: usize = 256 << 20;

/// Runs `plan` until it returns, exceeds a limit or is cancelled. The thread's stack suffices for any expression
/// of a job.
///
/// # Errors
/// The error of `plan`, or the reason for its interruption.
pub fn run<T: Send>(cancellation: &Cancellation, plan: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let failed = |what: &str| Error::internal(format!("the planner {what}"));
    // The other half of the stack is for libraries, which recurse without checks.
    let budget = Budget { bytes: PLAN_BYTES_MAX, stack_bytes: STACK_BYTES / 2, cancellation: cancellation.clone() };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("planner".to_owned()).stack_size(STACK_BYTES);
        match thread.spawn_scoped(scope, || budget::within(budget, plan).map_err(interrupted)?) {
            Ok(running) => running.join().unwrap_or_else(|_| Err(failed("failed on this script"))),
            Err(error) => Err(failed("could not start a thread").with_detail(error.to_string())),
        }
    })
}

fn interrupted(interruption: Interruption) -> Error {
    match interruption {
        Interruption::TooLarge => {
            Error::new(Code::InvalidSql, format!("planning the script needs more than {} MiB", PLAN_BYTES_MAX >> 20))
                .with_hint("Split it into smaller jobs. Views are inlined wherever they are used.")
        }
        Interruption::TooDeep => too_deep(),
        Interruption::Cancelled => Error::new(Code::Cancelled, "planning was cancelled"),
    }
}
