//! Limits the memory and the stack that planning one script uses, and lets another thread cancel it.
//!
//! Code that builds or copies a part of a plan calls [`charge`], and code that only walks a plan calls [`check`]. Charges
//! are never refunded, so the outcome depends only on the script.
//!
//! Planning is interrupted by unwinding to [`within`]. A `Result` could not pass through `Clone` or the callbacks of
//! libraries, and code that tries alternatives would discard it. Unwinding is safe because planning changes no shared
//! state. Outside [`within`], for example in a running job, these functions have no effect.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::prelude::Expr;

use crate::shape::Shape;

/// The maximum depth of an expression at any stage of planning. DataFusion recurses over it without calling [`check`].
const DEPTH_MAX: usize = 4_000;

/// A flag that cancels planning. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    /// Interrupts planning at its next check.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns whether planning was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The resources that planning may use.
#[derive(Debug)]
pub struct Budget {
    /// The bytes that may still be charged.
    pub bytes: usize,
    /// The bytes of stack that may be in use at a check.
    pub stack_bytes: usize,
    /// The flag that cancels planning.
    pub cancellation: Cancellation,
}

/// The reason why planning was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// More than [`Budget::bytes`] were charged.
    TooLarge,
    /// The plan is nested too deeply for the stack.
    TooDeep,
    /// [`Cancellation::cancel`] was called.
    Cancelled,
}

thread_local! {
    /// The current budget, and the stack address at which it was installed.
    static CURRENT: RefCell<Option<(Budget, usize)>> = const { RefCell::new(None) };
}

/// Runs `plan` on this thread until it returns or exceeds the budget.
///
/// # Errors
/// The reason why it was interrupted.
pub fn within<T>(budget: Budget, plan: impl FnOnce() -> T) -> Result<T, Interruption> {
    let outer = CURRENT.replace(Some((budget, stack_address())));
    let result = catch_unwind(AssertUnwindSafe(plan));
    CURRENT.set(outer);
    result.map_err(|payload| match payload.downcast::<Interruption>() {
        Ok(interruption) => *interruption,
        Err(panic) => resume_unwind(panic),
    })
}

/// Interrupts planning if it was cancelled or uses too much stack.
pub fn check() {
    charge(0);
}

/// Deducts `bytes` from the budget and performs a [`check`].
pub fn charge(bytes: usize) {
    spend(bytes, 0);
}

/// Charges for one copy of an expression.
pub fn charge_expr(expr: &Expr) {
    let shape = Shape::of(expr);
    spend(shape.bytes, shape.depth);
}

/// Returns whether this thread is planning a script.
pub(crate) fn is_active() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

fn spend(bytes: usize, depth: usize) {
    CURRENT.with_borrow_mut(|current| {
        let Some((budget, stack_base)) = current else { return };
        let interruption = if budget.cancellation.is_cancelled() {
            Interruption::Cancelled
        } else if depth > DEPTH_MAX || stack_base.abs_diff(stack_address()) > budget.stack_bytes {
            Interruption::TooDeep
        } else if bytes > budget.bytes {
            Interruption::TooLarge
        } else {
            budget.bytes -= bytes;
            return;
        };
        resume_unwind(Box::new(interruption));
    });
}

fn stack_address() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(&local).addr()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recurse(levels: usize) {
        check();
        if levels > 0 {
            recurse(levels - 1);
        }
        std::hint::black_box(&levels);
    }

    #[test]
    fn planning_is_interrupted_at_each_limit() {
        let cancellation = Cancellation::default();
        let budget = || Budget { bytes: 10, stack_bytes: 64 << 10, cancellation: cancellation.clone() };
        assert_eq!(within(budget(), || [4, 6].into_iter().for_each(charge)), Ok(()));
        assert_eq!(within(budget(), || [4, 7].into_iter().for_each(charge)), Err(Interruption::TooLarge));
        assert_eq!(within(budget(), || recurse(usize::MAX)), Err(Interruption::TooDeep));
        cancellation.cancel();
        assert_eq!(within(budget(), check), Err(Interruption::Cancelled));
        charge(usize::MAX);
    }
}
