//! One version of a job, the edits that lead to the next version, and the updates that Weir must accept.

use super::choice::{Choice, choices, is_default};
use super::query::{COLUMNS, Clauses, Dialect, views};
use super::setup::{
    Conversion, Duplicates, Function, Input, Operation, Sequence, Setup, Sink, SinkKey, SinkMode, Source, Summary, Ttl,
};

/// Two names of the machine on which all servers run.
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];

choices! {
    /// A change of the script. Edits that apply to few jobs have large weights.
    Edit {
        RenameTables: 1,
        WidenColumns: 1,
        ReorderItems: 1,
        RemoveItem: 1,
        AddItem: 1,
        ReplaceItem: 1,
        AddFilter: 2,
        RemoveFilters: 1,
        ChangeKey: 1,
        ChangeLimit: 1,
        ResizeWindow: 6,
        ChangeInput: 2,
        ToggleSummary: 1,
        ToggleFunction: 2,
        ChangeParameter: 6,
        RaiseTtl: 8,
        AddSink: 1,
        /// Writes to another stream, directory, topic or database, or to the first one again.
        MoveSink: 4,
        /// Addresses the sink's server by another name.
        RenameSinkHost: 4,
        AddTopic: 8,
        /// Is never drawn, but follows the expiry of all state.
        RemoveTtl: 0,
    }
    /// An edit that needs past input, although its results are the same if it applies to new rows only.
    FromNowEdit {
        /// Filters the first table with a condition that all rows so far satisfy.
        FilterNewRows: 1,
        /// Adds the second table to the input.
        AddOperand: 1,
    }
}

impl Edit {
    /// Returns whether every operator keeps its state, so that the update reads no past input.
    pub(crate) fn needs_no_input(self) -> bool {
        matches!(self, Self::RenameTables | Self::RaiseTtl | Self::RemoveTtl)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Job {
    pub(crate) setup: Setup,
    pub(crate) clauses: Clauses,
    /// The job parameter by which the function multiplies.
    pub(crate) factor: i64,
    pub(crate) table_prefix: &'static str,
    pub(crate) integer_type: &'static str,
    /// The names of the external tables that receive the results.
    pub(crate) destinations: Vec<&'static str>,
    pub(crate) source_host: &'static str,
    pub(crate) sink_host: &'static str,
    pub(crate) has_second_topic: bool,
    /// The id from which a filter applies to the rows of the first table.
    pub(crate) filtered_from: Option<i64>,
    /// The id of the first row after all state has expired.
    pub(crate) expired_before: Option<i64>,
}

impl Job {
    pub(crate) fn new(setup: Setup, clauses: Clauses) -> Self {
        Self {
            setup,
            clauses,
            factor: 2,
            table_prefix: "table_",
            integer_type: "INT",
            destinations: vec!["results"],
            source_host: HOSTS[0],
            sink_host: HOSTS[0],
            has_second_topic: false,
            filtered_from: None,
            expired_before: None,
        }
    }

    /// Addresses all servers by their other name.
    pub(crate) fn rename_hosts(&mut self) {
        self.source_host = toggled(self.source_host, HOSTS);
        self.sink_host = toggled(self.sink_host, HOSTS);
    }

    /// Applies edits, each with a selector for its details. Returns `None` if an edit does not apply to the job, or if
    /// the output after the update would depend on timing.
    pub(crate) fn edited(&self, edits: &[(Edit, usize)]) -> Option<Self> {
        let new = edits.iter().try_fold(self.clone(), |job, (edit, selector)| job.with_edit(*edit, *selector))?;
        let has_same_data = self.setup.uses_event_time() == new.setup.uses_event_time();
        (new.setup.is_valid() && has_same_data && self.can_become(&new)).then_some(new)
    }

    /// Returns whether the output after an update to `new` is independent of timing.
    pub(crate) fn can_become(&self, new: &Self) -> bool {
        let is_corrected = self.is_updating() && new.is_updating();
        let is_continued = self.emits_in_time_slices() && new.emits_in_time_slices();
        self.has_results_of(new) || is_corrected || is_continued
    }

    /// Applies an edit before the row with the id `next_id`. Returns `None` if the edit does not apply to the job.
    pub(crate) fn edited_from_now(&self, edit: FromNowEdit, next_id: i64) -> Option<Self> {
        let mut new = self.clone();
        match edit {
            _ if self.setup.sink_key == SinkKey::Merging || !is_default(&self.setup.conversion) => return None,
            FromNowEdit::FilterNewRows if self.filtered_from.is_none() => new.filtered_from = Some(next_id),
            // In event time, the past rows of the second table would be late.
            FromNowEdit::AddOperand if self.setup.input == Input::Table && !self.setup.uses_event_time() => {
                new.setup.input = Input::Union;
            }
            _ => return None,
        }
        (new.setup.is_valid() && self.setup.has_expiring_input()).then_some(new)
    }

    fn with_edit(&self, edit: Edit, selector: usize) -> Option<Self> {
        let mut new = self.clone();
        let Self { setup, clauses, .. } = &mut new;
        let items = clauses.items.len();
        match edit {
            // A sink that is filled from state receives the keys in no particular order.
            _ if setup.sink_key == SinkKey::Merging && !edit.needs_no_input() => return None,
            // Weir rejects an edit that would leave a gap in the changelog.
            _ if setup.conversion == Conversion::RoundTrip && edit != Edit::RenameTables => return None,
            Edit::RenameTables => new.table_prefix = "renamed_",
            Edit::WidenColumns => new.integer_type = "BIGINT",
            Edit::ReorderItems if items > 1 => clauses.items.rotate_left(1),
            Edit::RemoveItem if items > 1 => _ = clauses.items.remove(selector % items),
            Edit::AddItem if items < COLUMNS - 1 => clauses.items.push(selector),
            Edit::ReplaceItem if items > 0 => clauses.items[selector % items] = selector,
            Edit::AddFilter => clauses.filters.push(selector),
            Edit::RemoveFilters => clauses.filters.clear(),
            Edit::ChangeKey => clauses.key = selector,
            Edit::ChangeLimit if !setup.operation.is_window() => clauses.limit = selector,
            Edit::ResizeWindow if setup.operation.is_window() && setup.operation != Operation::Session => {
                clauses.limit += 1
            }
            Edit::ChangeInput => {
                let neighbour = (setup.input as usize + selector % 2 * 2).checked_sub(1)?;
                setup.input = Input::WEIGHTS.get(neighbour)?.0;
            }
            Edit::ToggleSummary => setup.summary = toggled(setup.summary, [Summary::No, Summary::Yes]),
            Edit::ToggleFunction => setup.function = toggled(setup.function, [Function::None, Function::Python]),
            Edit::ChangeParameter if setup.function == Function::Python => new.factor += 1,
            Edit::RaiseTtl if setup.ttl == Ttl::Week => setup.ttl = Ttl::Month,
            // Without a TTL, an aggregation stores its distinct values in another form, and would have to be rebuilt.
            Edit::RemoveTtl if !views(self, Dialect::Weir).contains("DISTINCT") => setup.ttl = Ttl::None,
            Edit::AddSink if self.destinations.len() == 1 => new.destinations.push("copies"),
            Edit::MoveSink => new.destinations[0] = toggled(self.destinations[0], ["results", "moved"]),
            Edit::RenameSinkHost if !matches!(setup.sink, Sink::Stream | Sink::Directory) => {
                new.sink_host = toggled(self.sink_host, HOSTS);
            }
            // The new topic stays empty, and would hold back the watermark.
            Edit::AddTopic if setup.source == Source::Kafka && !setup.uses_event_time() => new.has_second_topic = true,
            _ => return None,
        }
        let changes_unused_clause = new.clauses != self.clauses && self.has_results_of(&new);
        (new != *self && !changes_unused_clause).then_some(new)
    }

    /// Returns whether the oracle knows the output after all state has expired. A group then starts again, and a row of a table is
    /// still replaced and deleted.
    pub(crate) fn has_predictable_expiry(&self) -> bool {
        let setup = self.setup;
        let is_predictable = match (setup.operation, setup.input) {
            (Operation::Group, Input::Table) => {
                setup.has_expiring_input() && is_default(&setup.materialized) && !self.clauses.has_having()
            }
            // The join key is not selected, so the join must keep its state.
            (Operation::Select, Input::Table | Input::Projection | Input::LeftJoin | Input::Join) => {
                setup.source.has_updates()
            }
            _ => false,
        };
        is_predictable
            && setup.ttl != Ttl::None
            && setup.sink_mode == SinkMode::Upsert
            && is_default(&(setup.summary, setup.duplicates, setup.sink_key, self.expired_before))
    }

    pub(crate) fn has_results_of(&self, other: &Self) -> bool {
        views(self, Dialect::DuckDb) == views(other, Dialect::DuckDb)
    }

    /// Returns whether the planner certainly treats the result as updating, so that an update corrects the sink.
    fn is_updating(&self) -> bool {
        let Setup { operation, summary, .. } = self.setup;
        let may_be_inner_join = operation == Operation::Select && self.clauses.rejects_unmatched_rows();
        summary == Summary::Yes || !(self.setup.is_append_only() || may_be_inner_join)
    }

    /// Returns whether the result is append-only, and all rows with the same time in `c0` are emitted together.
    fn emits_in_time_slices(&self) -> bool {
        let Setup { operation, input, sink_mode, duplicates, .. } = self.setup;
        let is_sliced = match operation {
            Operation::Select | Operation::EventTimeOver => input.has_event_time() && input.has_unique_ids(),
            Operation::Session | Operation::Latest => false,
            _ => true,
        };
        self.setup.is_append_only() && is_sliced && duplicates == Duplicates::Kept && sink_mode != SinkMode::Upsert
    }

    /// Returns whether the manual allows Weir to reject an update with this edit. Any other rejection is a failure.
    pub(crate) fn may_reject(&self, edit: Edit) -> bool {
        let needs_past_changes = self.setup.source.is_database() && self.setup.uses_event_time();
        let is_replayable = !needs_past_changes && self.setup.ttl == Ttl::None && self.setup.input != Input::Lookup;
        match edit {
            _ if edit.needs_no_input() => false,
            Edit::MoveSink | Edit::RenameSinkHost | Edit::AddTopic | Edit::ChangeParameter => true,
            Edit::ResizeWindow if self.setup.sink_mode == SinkMode::Append => false,
            Edit::ChangeInput if self.setup.uses_event_time() => true,
            // Another pattern can emit the same match at another time, so no cut separates the rows of the versions.
            _ if self.setup.sequence == Sequence::Pattern && self.setup.is_append_only() => true,
            // A table may return whose earlier rows only one of the sinks has.
            Edit::ChangeInput if self.setup.is_append_only() && self.destinations.len() > 1 => true,
            _ => !is_replayable,
        }
    }
}

fn toggled<T: PartialEq>(value: T, [first, second]: [T; 2]) -> T {
    if value == first { second } else { first }
}
