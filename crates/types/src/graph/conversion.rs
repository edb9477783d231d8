//! The operator behind `TO_CHANGELOG` and `FROM_CHANGELOG`, which moves the kind of each change into a column, or out of one.
//!
//! That column is a `TINYINT` with the position of the kind in [`CHANGE_KINDS`]. Ordinary expressions translate it to and from
//! the user's codes.

use serde::Serialize;

use super::validate::Columns;
use crate::changelog::Changelog;
use crate::error::{Error, Result};

/// The names of the kinds of changes, as in Flink.
pub const CHANGE_KINDS: [&str; 4] = ["INSERT", "UPDATE_BEFORE", "UPDATE_AFTER", "DELETE"];

/// A conversion between changes and rows that describe them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum ChangeConversion {
    /// Inserts one row for each change, with its kind as a further column. An update of which a filter has left only one
    /// half becomes a delete or an insert.
    ToRows {
        /// The columns that both halves of an update have in common, if they are known.
        key: Vec<usize>,
    },
    /// Emits each input row without its last column, as the change that this column names.
    FromRows {
        /// The kinds of changes that can occur.
        changes: Changelog,
        /// The columns by which an insert replaces a row and a delete finds it, or none if deletes have whole rows.
        key: Vec<usize>,
    },
}

impl ChangeConversion {
    /// Returns the kinds of changes that the operator emits.
    pub fn changelog(&self) -> Changelog {
        match self {
            Self::ToRows { .. } => Changelog::INSERTS,
            Self::FromRows { changes, .. } => *changes,
        }
    }

    /// Returns the operator's display name.
    pub fn name(&self) -> &'static str {
        match self {
            Self::ToRows { .. } => "ToChangelog",
            Self::FromRows { .. } => "FromChangelog",
        }
    }

    pub(super) fn validate(&self, columns: &Columns) -> Result<()> {
        let width = columns.inputs.first().copied().unwrap_or(0);
        match self {
            Self::ToRows { key } => {
                columns.reads(0, key.iter().copied())?;
                columns.produces(width + 1)
            }
            Self::FromRows { key, .. } => {
                columns.reads(0, key.iter().copied())?;
                columns.produces(
                    width.checked_sub(1).ok_or_else(|| Error::invalid("changes need a column for their kind"))?,
                )
            }
        }
    }
}
