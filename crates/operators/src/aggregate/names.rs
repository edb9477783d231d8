//! Names the columns of an aggregate's state, using the names from the query where it has them.
//!
//! The names are for display and are unique within a table. A restore matches columns by the ids in
//! `weir_state::columns` instead.

use std::collections::BTreeSet;

use arrow::datatypes::Schema;
use weir_state::file::HASH_COLUMN;
use weir_state::schema::CHUNK_COLUMN;
use weir_types::graph::{AggregateSpec, WindowSpec};

/// The reserved names of the columns other than keys, aggregates and distinct values.
const OWN: [&str; 8] =
    [HASH_COLUMN, "window_start", "window_end", "slice_start", "slice_end", "session", SEEN, CHUNK_COLUMN];
/// The name of the column with the mask of filters that a distinct value has passed.
pub(crate) const SEEN: &str = "seen";
/// The suffixes that are appended to an aggregate's name to name its state columns.
const SUFFIXES: [&str; 7] = ["", "_overflow", "_sum", "_count", "_squares", "_mean", "_distances"];

/// A generator of unique column names.
#[derive(Debug)]
pub(crate) struct Names {
    taken: BTreeSet<String>,
}

impl Names {
    pub(crate) fn new() -> Self {
        Self { taken: OWN.map(str::to_owned).into() }
    }

    /// Reserves and returns `wanted`, with a number appended if the name is taken.
    pub(crate) fn unique(&mut self, wanted: &str) -> String {
        self.of(wanted, &[""])
    }

    /// Reserves and returns a name that is unique with each of `suffixes`.
    fn of(&mut self, wanted: &str, suffixes: &[&str]) -> String {
        let mut name = wanted.to_owned();
        let mut number = 1_u64;
        while suffixes.iter().any(|suffix| self.taken.contains(&format!("{name}{suffix}"))) {
            number += 1;
            name = format!("{wanted}_{number}");
        }
        self.taken.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
        name
    }

    /// Names an aggregate after its alias, or else after its function and argument. `column` is its output name in the
    /// plan.
    pub(crate) fn of_call(&mut self, spec: &AggregateSpec, column: &str, input: &Schema) -> String {
        if is_given(column) {
            return self.of(column, &SUFFIXES);
        }
        let function = spec.function.name().to_lowercase();
        let distinct = if spec.distinct { "_distinct" } else { "" };
        let argument = spec.argument.and_then(|argument| input.fields().get(argument)).map(|field| field.name());
        match argument.filter(|argument| is_given(argument)) {
            Some(argument) => self.of(&format!("{function}{distinct}_{argument}"), &SUFFIXES),
            None => self.of(&format!("{function}{distinct}"), &SUFFIXES),
        }
    }
}

/// Returns whether a name comes from the query. Names that the planner generates contain a `$`.
pub(crate) fn is_given(name: &str) -> bool {
    !name.is_empty() && !name.contains('$')
}

/// Returns the name of the slice start column. The slices of tumbling windows are the windows themselves.
pub(crate) fn slice_start(window: &WindowSpec) -> &'static str {
    match window {
        WindowSpec::Tumble { .. } => "window_start",
        WindowSpec::Hop { .. } | WindowSpec::Cumulate { .. } | WindowSpec::Session { .. } => "slice_start",
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field};
    use weir_types::graph::AggregateFunction;

    use super::*;

    #[test]
    fn names_are_those_of_the_query_and_unique() {
        let input = Schema::new(vec![
            Field::new("bidder", DataType::Int64, true),
            Field::new("price", DataType::Int64, true),
            Field::new("$f2", DataType::Int64, true),
        ]);
        let call = |function, argument, distinct| AggregateSpec { function, argument, distinct, filter: None };
        let mut names = Names::new();
        assert_eq!(names.unique("bidder"), "bidder");
        assert_eq!(names.unique("key_hash"), "key_hash_2");
        let count = call(AggregateFunction::Count, None, false);
        assert_eq!(names.of_call(&count, "n", &input), "n");
        assert_eq!(names.of_call(&count, "count$1", &input), "count");
        assert_eq!(names.of_call(&count, "count$2", &input), "count_2");
        assert_eq!(names.of_call(&call(AggregateFunction::Avg, Some(1), false), "avg$3", &input), "avg_price");
        assert_eq!(
            names.of_call(&call(AggregateFunction::Count, Some(0), true), "x$4", &input),
            "count_distinct_bidder"
        );
        assert_eq!(names.of_call(&call(AggregateFunction::Sum, Some(2), false), "sum$5", &input), "sum");
        assert_eq!(names.of_call(&count, "sum", &input), "sum_2");
    }
}
