//! Carries the [tallies](Tally) of a subtask's operators through snapshots.
//!
//! A subtask reports what its operators have counted since it started, and the first subtask of a stateful operator also
//! reports the restored counts of that operator. See [`weir_types::failed_rows`].

use weir_operators::dead_letters::Tally;
use weir_operators::join::STATE_TABLES;
use weir_types::failed_rows::FailedRows;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::migration::StateMigration;
use weir_types::{Error, Result};

use super::chain::FrozenOperator;
use super::plan::SubtaskPlan;

/// The failed rows that one subtask reports in its snapshots.
#[derive(Debug, Default)]
pub(crate) struct SubtaskTallies {
    restored: Vec<FailedRows>,
    tallies: Vec<Tally>,
}

impl SubtaskTallies {
    /// Includes the rows that a tally counts.
    pub(crate) fn add(&mut self, tally: Option<&Tally>) {
        self.tallies.extend(tally.cloned());
    }

    /// Includes the failed rows of the state from which an operator starts, if this is its first subtask.
    pub(crate) fn restore(&mut self, plan: &SubtaskPlan, operator: &Operator) {
        let Some((restore, uid)) = plan.restore.as_ref().zip(operator.uid.as_ref()) else { return };
        if plan.graph.options.table_group.is_none() || !plan.key_range.contains(0) {
            return;
        }
        let migration = restore.migrations.get(uid);
        let origin = migration.map_or(Some(uid), |migration| migration.from.as_ref());
        for rows in restore.operators.iter().filter(|part| Some(&part.uid) == origin).flat_map(|part| &part.failed_rows)
        {
            let input = match (&operator.spec, migration) {
                (OperatorSpec::Join(_), Some(migration)) => migrated_input(migration, rows.input),
                _ => Some(rows.input),
            };
            if let Some(input) = input.filter(|input| !are_skipped(&plan.graph, operator, *input)) {
                self.restored.push(FailedRows { operator: Some(uid.clone()), input, ..rows.clone() });
            }
        }
    }

    /// Adds the failed rows to a snapshot.
    pub(crate) fn record_in(&self, frozen: &mut [FrozenOperator]) -> Result<()> {
        let mut all = self.restored.clone();
        all.extend(self.tallies.iter().flat_map(Tally::counts));
        match frozen.first_mut() {
            Some(head) => head.failed_rows = all,
            None if all.is_empty() => {}
            None => return Err(Error::internal("a subtask has failed rows, but no operator with a uid")),
        }
        Ok(())
    }
}

/// Returns the place of failed rows in a join whose inputs an update may have swapped, or `None` if the update computes
/// these rows again.
fn migrated_input(migration: &StateMigration, input: Option<u32>) -> Option<Option<u32>> {
    let moved = |input: u32| {
        let table =
            migration.tables.iter().find(|table| STATE_TABLES.get(input as usize) == Some(&table.from.as_str()))?;
        Some(u32::from(table.to == STATE_TABLES[1]))
    };
    match input {
        _ if migration.tables.is_empty() => Some(input),
        Some(input) => moved(input).map(Some),
        None => moved(0).and(moved(1)).map(|_| None),
    }
}

/// Returns whether an error mode now covers the rows that fail at this place. The state is then what that mode would have
/// yielded from the start.
fn are_skipped(graph: &JobGraph, operator: &Operator, input: Option<u32>) -> bool {
    let covered = graph.error_handling_of_each();
    match input {
        None => covered.contains_key(&operator.id),
        Some(input) => graph
            .inputs(operator.id)
            .filter(|edge| edge.input == input as usize)
            .all(|edge| covered.contains_key(&edge.from)),
    }
}

#[cfg(test)]
mod tests {
    use weir_types::migration::TableMigration;

    use super::*;

    #[test]
    fn the_failed_rows_of_a_join_follow_the_inputs_that_it_keeps() {
        let places = |tables: &[(&str, &str)]| {
            let table = |(from, to): &(&str, &str)| TableMigration {
                from: (*from).to_owned(),
                to: (*to).to_owned(),
                ..TableMigration::default()
            };
            let migration =
                StateMigration { from: Some("join".to_owned()), tables: tables.iter().map(table).collect() };
            [Some(0), Some(1), None].map(|input| migrated_input(&migration, input))
        };
        assert_eq!(places(&[]), [Some(Some(0)), Some(Some(1)), Some(None)]);
        assert_eq!(places(&[("left", "right"), ("right", "left")]), [Some(Some(1)), Some(Some(0)), Some(None)]);
        assert_eq!(places(&[("right", "right")]), [None, Some(Some(1)), None]);
    }
}
