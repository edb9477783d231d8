//! Finds the tables that cannot be read, because they or their inputs lack [rows that have failed](weir_types::failed_rows).

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_pg_types::SqlState;
use weir_types::failed_rows::FailedRows;
use weir_types::graph::JobGraph;
use weir_types::ids::OperatorId;
use weir_types::materialized::{MaterializedTable, counted_store};
use weir_types::snapshot::OperatorSnapshot;
use weir_types::spelling::plural;
use weir_types::{Code, Error};

use super::Table;
use crate::error::StatementError;

/// The SQLSTATEs of reasons, by a phrase that they contain. Functions report only text, and the first match applies.
const STATES: [(&str, SqlState); 14] = [
    ("division by zero", SqlState::DIVISION_BY_ZERO),
    ("must return at most one row", SqlState::CARDINALITY_VIOLATION),
    ("not null", SqlState("23502")),
    ("date/time field value out of range", SqlState::DATETIME_FIELD_OVERFLOW),
    ("timestamp out of range", SqlState::DATETIME_FIELD_OVERFLOW),
    ("out of range", SqlState::NUMERIC_VALUE_OUT_OF_RANGE),
    ("overflow", SqlState::NUMERIC_VALUE_OUT_OF_RANGE),
    ("invalid input syntax for type date", SqlState::INVALID_DATETIME_FORMAT),
    ("invalid input syntax for type time", SqlState::INVALID_DATETIME_FORMAT),
    ("invalid input syntax", SqlState::INVALID_TEXT_REPRESENTATION),
    ("cannot be cast", SqlState::INVALID_TEXT_REPRESENTATION),
    ("invalid regular expression", SqlState::INVALID_REGULAR_EXPRESSION),
    ("logarithm", SqlState::INVALID_ARGUMENT_FOR_LOGARITHM),
    ("square root", SqlState::INVALID_ARGUMENT_FOR_POWER),
];

/// The failed rows that a table lacks.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// The first table that lacks them, which may be upstream.
    origin: Option<String>,
    count: u64,
    /// The error of one row.
    example: Error,
    /// Whether that row is known to be among them.
    is_example_current: bool,
}

impl Failure {
    fn of(rows: &[FailedRows]) -> Option<Self> {
        let (example, is_example_current) = FailedRows::example(rows)?;
        let count = FailedRows::total(rows).unsigned_abs().max(1);
        Some(Self { origin: None, count, example: example.clone(), is_example_current })
    }

    /// Returns the failure of each table of a snapshot that has one.
    pub(super) fn of_tables(graph: &JobGraph, parts: &[OperatorSnapshot]) -> BTreeMap<String, Arc<Self>> {
        let own: BTreeMap<_, _> =
            parts.iter().filter_map(|part| Some((&part.uid, Arc::new(Self::of(&part.failed_rows)?)))).collect();
        if own.is_empty() {
            return BTreeMap::new();
        }
        let tables: BTreeMap<_, _> =
            MaterializedTable::all(graph).into_iter().map(|table| (table.state_uid, table.name)).collect();
        let inputs = graph.inputs_of_each();
        let mut of_operators = BTreeMap::<OperatorId, Arc<Self>>::new();
        let mut of_tables = BTreeMap::new();
        for operator in &graph.operators {
            let uid = counted_store(graph, operator).unwrap_or(operator).uid.as_ref();
            // A failure upstream comes first, because the missing rows may have caused the later ones.
            let upstream = inputs.get(&operator.id).into_iter().flatten().find_map(|edge| of_operators.get(&edge.from));
            let Some(mut failure) = upstream.or_else(|| own.get(uid?)).cloned() else { continue };
            if let Some(table) = uid.and_then(|uid| tables.get(uid)) {
                if failure.origin.is_none() {
                    Arc::make_mut(&mut failure).origin = Some(table.clone());
                }
                of_tables.insert(table.clone(), Arc::clone(&failure));
            }
            of_operators.insert(operator.id, failure);
        }
        of_tables
    }

    /// Returns the error for a reader of `table`. Unless `shows_input` is set, it reveals nothing about other tables.
    pub(crate) fn error(&self, table: &str, shows_input: bool) -> StatementError {
        let Self { origin, count, example, is_example_current } = self;
        let reason = example.message.to_lowercase();
        let known = STATES.iter().find(|(phrase, _)| reason.contains(phrase));
        let state = known.map_or(SqlState::DATA_EXCEPTION, |(_, state)| *state);
        if !shows_input {
            let message = format!("materialized table {table} cannot be read, because a row of its input has failed");
            let hint = "A user who may read all tables of the namespace sees the row and its error.";
            return StatementError::new(state, Error::new(Code::FailedPrecondition, message).with_hint(hint));
        }
        let origin = origin.as_deref().unwrap_or(table);
        let place = if origin == table { String::new() } else { format!(" in its input {origin}") };
        let verb = if *count == 1 { "has" } else { "have" };
        let rows = plural(count, "row");
        let message = format!(
            "materialized table {table} cannot be read, because {rows} {verb} failed{place}: {}",
            example.message
        );
        let caveat = if *is_example_current { "" } else { " (this example may have been corrected since)" };
        let detail = format!("{}{caveat}", example.detail.as_deref().unwrap_or_default());
        let change = match example.code {
            Code::MalformedRecord => "adapt the source table".to_owned(),
            _ => format!("guard the expression with ALTER MATERIALIZED TABLE {origin} AS …"),
        };
        let hint = format!(
            "Correct or delete the row in its source, or {change}, or skip such rows with the source table's option \
             'error-handling.mode' = 'ignore'."
        );
        StatementError::new(state, Error::new(Code::FailedPrecondition, message).with_detail(detail).with_hint(hint))
    }
}

/// Passes each failure on to the tables of other jobs that are computed from its table.
pub(super) fn mark_readers(tables: &mut BTreeMap<String, Table>) {
    let failure = |(name, table): (&String, &Table)| Some((name.clone(), table.failure.clone()?));
    let mut pending: Vec<_> = tables.iter().filter_map(failure).collect();
    while let Some((input, failure)) = pending.pop() {
        for (name, table) in
            tables.iter_mut().filter(|(name, table)| table.failure.is_none() && table.job.computes(name, &input))
        {
            table.failure = Some(Arc::clone(&failure));
            pending.push((name.clone(), Arc::clone(&failure)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(reason: &str, count: i64) -> Failure {
        let error = Error::invalid(reason).with_detail("the row is {\"id\":2}");
        let rows = FailedRows { operator: None, input: Some(0), count, error, is_mixed: false };
        Failure { origin: Some("prices".to_owned()), ..Failure::of(&[rows]).unwrap() }
    }

    #[test]
    fn the_error_names_the_table_in_which_the_rows_have_failed() {
        assert_eq!(
            failure("division by zero", 1).error("prices", true).to_string(),
            "22012: materialized table prices cannot be read, because 1 row has failed: division by zero"
        );
        assert_eq!(
            failure("integer out of range", 3).error("cheap", true).to_string(),
            "22003: materialized table cheap cannot be read, because 3 rows have failed in its input prices: integer \
             out of range"
        );
    }

    #[test]
    fn a_reader_of_some_tables_learns_nothing_about_the_row() {
        let error = failure("'secret' cannot be cast to INT", 1).error("cheap", false);
        assert_eq!(error.state(), SqlState::INVALID_TEXT_REPRESENTATION);
        let text = format!("{:?}", error.report());
        assert!(["secret", "prices", "\"id"].iter().all(|hidden| !text.contains(hidden)), "{text}");
    }
}
