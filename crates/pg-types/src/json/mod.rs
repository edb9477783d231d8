//! The types `json`, which keeps its text, and `jsonb`, which is a [`Json`] in normal form.

mod access;
mod construction;
mod conversion;
mod document;
mod editing;
mod path;
mod reader;
mod value;

pub use construction::{Members, array_constructor, object_constructor, to_json_text};
pub use path::{QueryFunction, Selection};
pub use value::Json;

use crate::{Error, Registry, SqlState};

/// The limit on the nesting of arrays and objects, which bounds every recursion over a value.
const DEPTH_MAX: usize = 256;

pub(crate) fn register(registry: &mut Registry) {
    access::register(registry);
    construction::register(registry);
    conversion::register(registry);
    editing::register(registry);
    path::register(registry);
}

fn too_deep() -> Error {
    SqlState::STATEMENT_TOO_COMPLEX.error(format!("a JSON value is nested more than {DEPTH_MAX} levels deep"))
}

fn invalid_argument(message: impl Into<String>) -> Error {
    SqlState::INVALID_PARAMETER_VALUE.error(message)
}

/// Parses an element of a path as the index of an array.
fn parse_index(step: &str) -> Option<i64> {
    step.trim_ascii_start().parse::<i32>().ok().map(i64::from)
}

/// Returns the position for an index, which counts from the end if it is negative. The position may be past the end.
fn resolve_index(index: i64, length: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok()
}
