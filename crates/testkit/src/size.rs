//! The two sizes of a test whose cost grows with its number of rows, seeds or steps.

/// Returns `full` in `cargo xtask test --full-size`, and `small` otherwise. Both sizes must reach the same code.
pub fn sized<T>(small: T, full: T) -> T {
    if std::env::var_os("WEIR_TEST_SIZE").is_some_and(|size| size == "full") { full } else { small }
}
