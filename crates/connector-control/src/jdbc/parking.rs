//! Commits the changes of those tables of a replication that PostgreSQL accepts, and [parks](super::parked_changes) the others.
//!
//! Later commits try the parked changes again, and so does the leader while there is no commit. A table therefore returns without
//! a copy once the cause is removed. The same happens during the first copy of a cycle, whose rows are valid only together.
//!
//! Invariant: a table either has all of its committed changes, or none since it was parked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use weir_connector_kinds::jdbc::TABLE_NAME;
use weir_database_client::{Dialect, Session, TableName};
use weir_types::connector::settings::EVERY_CHANGE;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::commit::staged_columns;
use super::joint_changes::{self, LinkedChanges};
use super::parked_changes::ParkedChanges;
use super::staged_changes::StagedChanges;

/// Parked changes wait this many times as long as their last attempt took, because an attempt delays the other tables.
const PAUSE_FACTOR: u32 = 5;

/// Makes the commits of a replication's sink park the changes that its target rejects. Such a sink follows the history of its
/// source, so it must receive every change, which no other JDBC sink does.
pub fn enable(sink: &mut ConnectorSpec) {
    sink.set(&EVERY_CHANGE, &());
}

/// Reverts [`enable`].
pub fn disable(table: &mut ConnectorSpec) {
    table.unset(&EVERY_CHANGE);
}

/// Returns whether a table has been [`enable`]d. That has an effect only if it is written exactly once.
pub fn is_enabled(table: &ConnectorSpec) -> bool {
    table.kind == weir_connector_kinds::jdbc::KIND && table.has(&EVERY_CHANGE)
}

/// Returns the name of a sink's target as the job declares it.
pub(super) fn declared_target(sink: &ConnectorSpec) -> Result<TableName> {
    Dialect::Postgres.parse_table(sink.required(TABLE_NAME)?)
}

/// The sinks of a commit that parks tables.
pub(super) struct Parking {
    /// Their declared targets.
    pub(super) targets: Vec<TableName>,
    /// Whether the commit tries the parked changes again.
    pub(super) retries: bool,
}

impl Parking {
    /// Applies or parks changes in the session's open transaction.
    pub(super) async fn apply(&self, session: &mut Session, staged: &[StagedChanges<'_>]) -> Result<()> {
        if let Some(first) = self.targets.iter().min() {
            // A commit without new changes holds no other lock that would exclude a deposed leader.
            let name = Dialect::Postgres.literal(&format!("weir_parked {first}"));
            session.execute(&format!("SELECT pg_advisory_xact_lock(hashtext({name}))")).await?;
        }
        let found = ParkedChanges::find(session, &self.targets).await?;
        let mut parked: BTreeMap<_, _> = found.into_values().map(|it| (it.range.target_table(), it)).collect();
        let mut changes = Vec::new();
        for table in staged {
            match parked.get_mut(&table.target()) {
                Some(earlier) => earlier.append(session, table).await?,
                None => changes.push(table.clone()),
            }
        }
        // The tables of a cycle can return only together.
        let is_due = self.retries && parked.values().all(ParkedChanges::is_due);
        if changes.is_empty() && (parked.is_empty() || !is_due) {
            return Ok(());
        }
        let started = Instant::now();
        let ranges: Vec<_> = parked.values().map(|table| table.range.clone()).collect();
        let columns = staged_columns(session, &ranges).await?;
        let mut changes: Vec<StagedChanges<'_>> = changes;
        changes.extend(parked.values().map(|table| table.changes(&columns[&table.range.staging_table()])));
        let tables = joint_changes::link(session, &changes).await?;
        let is_tried = |index: &usize| is_due || !parked.contains_key(&tables[*index].changes.target());
        let tried: Vec<usize> = (0..tables.len()).filter(is_tried).collect();
        let mut selection =
            Selection { session, targets: &self.targets, tables: &tables, unapplied: (0..tables.len()).collect() };
        let rejections = selection.apply_acceptable(tried.clone()).await?;
        let pause = started.elapsed() * PAUSE_FACTOR;
        for index in tried {
            let changes = &tables[index].changes;
            match (parked.remove(&changes.target()), rejections.get(&index)) {
                (None, None) => {}
                (Some(_), None) => ParkedChanges::discard(session, &changes.target()).await?,
                (Some(mut earlier), Some(cause)) => {
                    earlier.compact(session, changes).await?;
                    earlier.postpone(session, cause, pause).await?;
                }
                (None, Some(cause)) => {
                    ParkedChanges::create(session, changes).await?.postpone(session, cause, pause).await?;
                }
            }
        }
        Ok(())
    }
}

/// The search for the tables whose changes can be applied. It refers to them by their indexes.
struct Selection<'s, 'a> {
    session: &'s mut Session,
    /// The declared targets of all replicated tables.
    targets: &'s [TableName],
    tables: &'s [LinkedChanges<'a>],
    unapplied: BTreeSet<usize>,
}

impl Selection<'_, '_> {
    /// Applies as many of the `candidates` as possible, and returns the reason for each of the others.
    async fn apply_acceptable(&mut self, mut candidates: Vec<usize>) -> Result<BTreeMap<usize, Error>> {
        let mut rejections = BTreeMap::new();
        let Some(error) = self.attempt(&candidates).await? else { return Ok(rejections) };
        if let [only] = candidates[..] {
            return Ok(BTreeMap::from([(only, error)]));
        }
        let mut dependent = Vec::new();
        for table in candidates {
            match self.attempt(&[table]).await? {
                Some(error) if violates_foreign_key(&error) => dependent.push(table),
                rejection => rejections.extend(rejection.map(|error| (table, error))),
            }
        }
        // These tables need each other, or one that has been rejected.
        candidates = dependent;
        while !candidates.is_empty()
            && let Some(error) = self.attempt(&candidates).await?
        {
            rejections.insert(candidates.remove(self.culprit(&candidates, &error)), error);
        }
        Ok(rejections)
    }

    /// Returns the place of the table that an error names first. A wrong guess only parks more tables than necessary.
    fn culprit(&self, candidates: &[usize], error: &Error) -> usize {
        let text = error.detail.as_deref().unwrap_or(&error.message);
        let mention = |(place, table): (usize, &usize)| {
            Some((text.find(&format!("\"{}\"", self.tables[*table].changes.target().name))?, place))
        };
        candidates.iter().enumerate().filter_map(mention).min().map_or(candidates.len() - 1, |(_, place)| place)
    }

    /// Applies all changes of some tables, or else returns the reason.
    async fn attempt(&mut self, selected: &[usize]) -> Result<Option<Error>> {
        if let Some(error) = self.unconfirmed_action(selected).await? {
            return Ok(Some(error));
        }
        let tables: Vec<_> = selected.iter().map(|table| &self.tables[*table]).collect();
        self.session.execute("SAVEPOINT weir_tables; SET CONSTRAINTS ALL DEFERRED").await?;
        let mut rejection = joint_changes::apply(self.session, &tables).await?;
        if rejection.is_none() {
            rejection = joint_changes::attempt(self.session, &["SET CONSTRAINTS ALL IMMEDIATE".to_owned()]).await?;
        }
        if rejection.is_some() {
            self.session.execute("ROLLBACK TO SAVEPOINT weir_tables").await?;
        } else {
            self.unapplied.retain(|table| !selected.contains(table));
        }
        self.session.execute("RELEASE SAVEPOINT weir_tables").await?;
        Ok(rejection)
    }

    /// Rejects the tables if an action such as `ON DELETE CASCADE` would change a replicated row that their own changes do not.
    /// The log has the effects of the source's actions, so such a row is outdated, or the source lacks the foreign key.
    async fn unconfirmed_action(&mut self, selected: &[usize]) -> Result<Option<Error>> {
        let tables = self.tables;
        let changes_of = |target: &TableName| {
            selected.iter().map(|index| &tables[*index].changes).find(|changes| changes.target() == *target)
        };
        let is_replicated = |table: &TableName| {
            self.targets.iter().any(|it| it.name == table.name && (it.schema.is_none() || it.schema == table.schema))
        };
        for index in &self.unapplied {
            let table = &tables[*index];
            let parent = table.changes.target();
            for reference in table.references.iter().filter(|reference| is_replicated(&reference.child)) {
                let child = &reference.child;
                if !selected.contains(index) {
                    if changes_of(child).is_some() && table.updates_child(reference) {
                        return Ok(Some(dependence(child, &parent)));
                    }
                } else if table.acts_beyond(self.session, reference, changes_of(child)).await? {
                    let mut error = dependence(&parent, child);
                    error.message.push_str("; if the source no longer has that foreign key, drop it in the target too");
                    return Ok(Some(error));
                }
            }
        }
        Ok(None)
    }
}

const DEPENDENCE: &str = "a foreign key makes table";

fn dependence(table: &TableName, other: &TableName) -> Error {
    Error::invalid(format!("{DEPENDENCE} \"{}\" wait for the changes of table \"{}\"", table.name, other.name))
}

fn violates_foreign_key(error: &Error) -> bool {
    ["(SQLSTATE 23503)", "(SQLSTATE 23001)", DEPENDENCE].iter().any(|sign| error.message.contains(sign))
}
