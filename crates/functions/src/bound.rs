//! Limits the size of the string columns that functions build.
//!
//! Some functions produce long strings from short ones. A caller that can evaluate a batch in parts sets a limit for
//! each intermediate column. A function that needs more fails before it allocates that memory, unless a single row
//! needs it.

use std::cell::Cell;

thread_local! {
    static TEXT_BYTES_MAX: Cell<usize> = const { Cell::new(i32::MAX as usize) };
}

/// Runs `compute` with a thread-local limit: no string column may grow further once it has reached `bytes`.
pub fn bounded<T>(bytes: usize, compute: impl FnOnce() -> T) -> T {
    struct Before(usize);
    impl Drop for Before {
        fn drop(&mut self) {
            TEXT_BYTES_MAX.set(self.0);
        }
    }
    let _before = Before(TEXT_BYTES_MAX.replace(bytes));
    compute()
}

/// Returns the current limit of this thread.
pub(crate) fn text_bytes_max() -> usize {
    TEXT_BYTES_MAX.get()
}
