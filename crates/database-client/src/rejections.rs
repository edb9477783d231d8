//! Reports the statements that a server has rejected, and tells whether their rows were the cause.

use weir_types::{Code, Error};

const REJECTED: &str = "rejected a statement";

/// Returns the error for a statement that a server has rejected. `number` identifies the server's error, and `message`
/// may quote a value.
pub(crate) fn rejected(server: &str, number: &str, is_of_row: bool, message: impl Into<String>) -> Error {
    let subject = if is_of_row { "rejected a value" } else { REJECTED };
    Error::invalid(format!("{server} {subject} ({number})")).with_detail(message)
}

/// Returns whether PostgreSQL has found that a value is not one of its column's type. MySQL converts such values.
pub fn is_invalid_value(error: &Error) -> bool {
    error.code == Code::InvalidArgument && error.message.contains("(SQLSTATE 22")
}

/// Returns whether a statement has waited too long for a lock, as opposed to a server that is slow.
pub fn is_lock_timeout(error: &Error) -> bool {
    error.code == Code::Timeout && ["(SQLSTATE 55P03)", "(error 1205)"].iter().any(|end| error.message.ends_with(end))
}

/// Returns whether the values of the rows have caused the error of a write, so that other rows may succeed. A broken
/// trigger or a damaged table fails for every row.
pub fn is_caused_by_rows(error: &Error) -> bool {
    error.code == Code::AlreadyExists || (error.code == Code::InvalidArgument && !error.message.contains(REJECTED))
}
