//! Derives the execution plan of a join from its specification and its input schemas.

use std::sync::Arc;

use arrow_schema::{DataType, FieldRef, Schema, SchemaRef};
use weir_functions::codec::decode_logical;
use weir_state::values::Form;
use weir_types::graph::{ExpiryRules, JoinKind, JoinSpec, TimeBounds};
use weir_types::{Error, Result};

use super::bounds::{BoundKind, Bounds};
use super::ranges::Ranges;
use crate::calc::{Expr, PerRowCondition};
use crate::sorted::RowPlan;

/// A column of one of the inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InputColumn {
    pub(super) input: usize,
    pub(super) column: usize,
}

/// The condition that rows with equal keys must also satisfy.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) expr: Expr,
    /// A faster form of `expr`, if there is one.
    pub(super) per_row: Option<PerRowCondition>,
    pub(super) can_fail: bool,
    /// The columns that it reads.
    pub(super) reads: Vec<InputColumn>,
    /// Whether the condition reads any variable-length column.
    pub(super) reads_texts: bool,
    pub(super) schema: SchemaRef,
}

/// The execution plan of a join.
#[derive(Debug)]
pub(super) struct JoinPlan {
    pub(super) kind: JoinKind,
    pub(super) inputs: [RowPlan; 2],
    pub(super) retracting: [bool; 2],
    /// For each input, the columns in which a retraction may differ from the row that it retracts.
    pub(super) volatile: [Vec<usize>; 2],
    /// See [`JoinSpec::versions_end`].
    pub(super) versions_end: bool,
    /// See [`JoinSpec::tests_existence`].
    pub(super) tests_existence: bool,
    pub(super) nulls_equal: Vec<bool>,
    pub(super) condition: Option<Condition>,
    /// For each input, the range predicates by which its stored rows can be searched. A match satisfies at least one of
    /// these alternatives, unless there are none.
    pub(super) ranges: [Vec<Ranges>; 2],
    pub(super) output: Vec<InputColumn>,
    /// For each input, its key and output columns, in which twins must be equal. `None` if the input cannot have twins.
    pub(super) shown: [Option<Vec<usize>>; 2],
    /// For each input, whether none of its columns is in the output.
    pub(super) hidden: [bool; 2],
    pub(super) schema: SchemaRef,
    pub(super) bounds: Option<Bounds>,
    /// See [`JoinSpec::matches_at_window_end`].
    pub(super) matches_at_window_end: bool,
    /// Whether the rows of either input have a state TTL.
    pub(super) has_ttl: bool,
    /// Whether a semi or anti join continues after a match, so that a retraction meets every pair that has failed.
    pub(super) tests_all_pairs: bool,
    pub(super) rules: ExpiryRules,
}

impl JoinPlan {
    pub(super) fn new(spec: &JoinSpec, inputs: [&SchemaRef; 2], schema: SchemaRef) -> Result<Self> {
        let plan = |number: usize| -> Result<RowPlan> {
            let input = &spec.inputs[number];
            let schema = inputs[number];
            let mut plan = RowPlan::new(&input.keys, &[], schema, true)?;
            plan.fields = plan.fields.with_meanings(&input.keys, &input.columns);
            Ok(plan)
        };
        let plans = [plan(0)?, plan(1)?];
        if plans[0].key_forms != plans[1].key_forms || plans[0].keys.len() != spec.nulls_equal.len() {
            return Err(Error::invalid("the keys of a join's inputs are of different types"));
        }
        let joined = JoinSpec::joined(inputs[0], inputs[1]);
        let width = inputs[0].fields().len();
        let place = |column: usize| match column.checked_sub(width) {
            None => InputColumn { input: 0, column },
            Some(column) => InputColumn { input: 1, column },
        };
        let output: Vec<InputColumn> = spec.output.iter().map(|&column| place(column)).collect();
        check_output(&output, inputs, &schema)?;
        let logical = spec.condition.as_ref().map(decode_logical).transpose()?;
        let condition = match &spec.condition {
            None => None,
            Some(condition) => {
                let (reads, expr) = Expr::decode(condition, &joined)?.over_what_it_reads()?;
                let schema = Arc::new(joined.project(&reads).map_err(|error| {
                    Error::invalid("a join's condition reads a column that is missing").with_detail(error.to_string())
                })?);
                let is_text = |field: &FieldRef| matches!(Form::of(field.data_type()), Ok(Form::Bytes));
                let reads_texts = schema.fields().iter().any(is_text);
                let can_fail = logical.as_ref().is_some_and(weir_functions::failure::can_fail);
                let reads: Vec<InputColumn> = reads.into_iter().map(place).collect();
                let read_inputs: Vec<usize> = reads.iter().map(|column| column.input).collect();
                let per_row = PerRowCondition::of(&expr, &schema, &read_inputs);
                Some(Condition { expr, per_row, can_fail, reads, reads_texts, schema })
            }
        };
        let retracting = [spec.inputs[0].retracting, spec.inputs[1].retracting];
        let has_versions = matches!(spec.bounds, Some(TimeBounds::Version { .. }));
        if spec.bounds.is_some() && !has_versions && retracting != [false; 2] {
            return Err(Error::invalid("a join that is bounded in time has an input that retracts rows"));
        }
        if spec.matches_at_window_end && !matches!(spec.bounds, Some(TimeBounds::Window { .. })) {
            return Err(Error::invalid("a join without windows cannot wait for their end"));
        }
        let bounds = spec.bounds.map(|bounds: TimeBounds| Bounds::new(&bounds, inputs)).transpose()?;
        // A temporal join chooses the version before it evaluates the condition, so it uses no ranges.
        let ranged = logical.as_ref().filter(|_| !has_versions);
        let ranges = ranged.map(|condition| Ranges::of(condition, &joined, width)).unwrap_or_default();
        let is_volatile = logical.is_some_and(|condition| condition.is_volatile());
        let shown = [0, 1].map(|input| {
            let is_shown = |column: &usize| {
                plans[input].keys.contains(column) || output.contains(&InputColumn { input, column: *column })
            };
            let shown: Vec<usize> = (0..inputs[input].fields().len()).filter(is_shown).collect();
            (shown.len() < inputs[input].fields().len() && !is_volatile).then_some(shown)
        });
        let hidden = [0, 1].map(|input| output.iter().all(|column| column.input != input));
        Ok(Self {
            kind: spec.kind,
            inputs: plans,
            retracting,
            volatile: spec.inputs.each_ref().map(|input| input.volatile.clone()),
            versions_end: spec.versions_end(),
            tests_existence: spec.tests_existence(),
            nulls_equal: spec.nulls_equal.clone(),
            condition,
            ranges,
            output,
            shown,
            hidden,
            schema,
            bounds,
            matches_at_window_end: spec.matches_at_window_end,
            has_ttl: false,
            tests_all_pairs: false,
            rules: ExpiryRules::default(),
        })
    }

    /// Returns whether only the set of an input's keys matters. This holds for the append-only right input of a semi or
    /// anti join that has no further condition and no time bounds.
    pub(super) fn only_keys_of(&self, input: usize) -> bool {
        self.kind.is_filter() && input == 1 && !self.retracting[1] && self.condition.is_none() && self.bounds.is_none()
    }

    /// Returns whether an input replaces its rows by the join key, so that no row has two matches in it.
    pub(super) fn has_one_row_per_key(&self, input: usize) -> bool {
        let row_key = self.rules.inputs[input].row_key.as_ref();
        row_key.is_some_and(|row_key| row_key.iter().all(|column| self.inputs[input].keys.contains(column)))
    }

    /// Returns whether the first match of a left row is final. This holds for a semi or anti join with an append-only right
    /// input.
    pub(super) fn needs_one_match(&self) -> bool {
        self.kind.is_filter() && !self.retracting[1] && !self.has_versions() && !self.tests_all_pairs
    }

    /// Returns whether a left row is no candidate for later right rows once it has its final match. A join that waits for its
    /// windows matches the right rows first.
    pub(super) fn retires_matched(&self) -> bool {
        self.needs_one_match() && !self.matches_at_window_end
    }

    /// Returns whether left rows can have [witnesses](super::witnesses).
    pub(super) fn has_witnesses(&self) -> bool {
        self.kind.is_filter() && self.retracting[1] && self.bounds.is_none() && !self.tests_all_pairs
    }

    /// Returns whether rows get witnesses. Otherwise, only restored rows can lack a count.
    pub(super) fn seeks_witnesses(&self) -> bool {
        self.has_witnesses() && !self.counts_by_key()
    }

    /// Returns whether left rows can be [retired](super::side::Side::retire).
    pub(super) fn retires_rows(&self) -> bool {
        self.retires_matched() || self.has_witnesses()
    }

    /// Returns whether all matches are counted although each right row matches all left rows of its key. Unlike a witness, a
    /// count still includes the right rows that have expired.
    pub(super) fn counts_by_key(&self) -> bool {
        self.tests_existence && self.has_ttl
    }

    /// Returns whether a left row can be removed as soon as it has matched.
    pub(super) fn forgets_matched(&self) -> bool {
        self.kind.is_filter() && self.retracting == [false; 2] && self.bounds.is_none()
    }

    /// Returns whether this is a temporal join, whose right rows are versions.
    pub(super) fn has_versions(&self) -> bool {
        self.bounds.as_ref().is_some_and(|bounds| bounds.by == BoundKind::Version)
    }

    /// Returns whether rows are only stored on arrival, and are matched when the watermark reaches them.
    pub(super) fn defers_matching(&self) -> bool {
        self.has_versions() || self.matches_at_window_end
    }

    /// Returns whether the rows of an input are emitted if they have no match.
    pub(super) fn emits_unmatched(&self, input: usize) -> bool {
        self.kind.pads(input) || (self.kind == JoinKind::Anti && input == 0)
    }

    /// Returns whether the matches of a late row depend on the watermark that its partition had reached before it.
    pub(super) fn judges_late_rows(&self) -> bool {
        self.bounds.as_ref().is_some_and(|bounds| matches!(bounds.by, BoundKind::Interval | BoundKind::Until))
    }

    /// Returns whether an input has retractions that remove the equal stored row. In a temporal join, a retraction on
    /// the right ends a version instead.
    pub(super) fn retracts_rows(&self, input: usize) -> bool {
        self.retracting[input] && !(input == 1 && self.has_versions())
    }

    /// Returns whether stored rows of an input can be removed, other than by state TTL.
    pub(super) fn rows_go(&self, input: usize) -> bool {
        let by_time = self.bounds.as_ref().is_some_and(|bounds| bounds.goes(input));
        self.retracting[input] || by_time || self.rules.key_bound.is_some() || (input == 0 && self.forgets_matched())
    }
}

fn check_output(output: &[InputColumn], inputs: [&SchemaRef; 2], schema: &Schema) -> Result<()> {
    let types = |column: &InputColumn| -> Option<DataType> {
        Some(inputs[column.input].fields().get(column.column)?.data_type().clone())
    };
    let planned = schema.fields().iter().map(|field| Some(field.data_type().clone()));
    if output.iter().map(types).eq(planned) {
        Ok(())
    } else {
        Err(Error::invalid("a join's output does not match the planned schema"))
    }
}
