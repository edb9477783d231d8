//! Commits the changes of those tables of a replication that PostgreSQL accepts, and [parks](super::parked_changes) the others.
//!
//! Later commits try the parked changes again, and so does the leader while there is no commit. A table therefore returns without
//! a copy once the cause is removed. The same happens during the first copy of a cycle, whose rows are valid only together.
//!
//! Invariant: a table either has all of its committed changes, or none since it was parked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use weir_connector_kinds::jdbc::TABLE_NAME;
use weir_database_client::{Dialect, Session, TableName, is_lock_timeout};
use weir_types::connector::settings::{EVERY_CHANGE, PARKS_CHANGES};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::commit::staged_columns;
use super::joint_changes::{self, Action, LinkedChanges};
use super::parked_changes::ParkedChanges;
use super::replaced_rows;
use super::staged_changes::StagedChanges;

/// Parked changes wait this many times as long as their last attempt took, because an attempt delays the other tables.
const PAUSE_FACTOR: u32 = 5;
/// Once a lock has outlasted its timeout, the further attempts of this commit and of later ones hardly wait for locks.
const SHORTEN_LOCK_WAITS: &str = "SET LOCAL lock_timeout = '100ms'";

/// Makes the commits of a replication's sink park the changes that its target rejects. Such a sink follows the history of its
/// source, so it must receive every change.
pub fn enable(sink: &mut ConnectorSpec) {
    sink.set(&PARKS_CHANGES, &());
    sink.set(&EVERY_CHANGE, &());
}

/// Reverts [`enable`].
pub fn disable(table: &mut ConnectorSpec) {
    table.unset(&PARKS_CHANGES);
    table.unset(&EVERY_CHANGE);
}

/// Returns whether a table has been [`enable`]d. That has an effect only if it is written exactly once.
pub fn is_enabled(table: &ConnectorSpec) -> bool {
    table.has(&PARKS_CHANGES)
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
        let guarded = self.guarded_children(session, &tables).await?;
        if parked.values().any(|table| table.is_locked_out) {
            session.execute(SHORTEN_LOCK_WAITS).await?;
        }
        let unapplied = (0..tables.len()).collect();
        let mut selection = Selection { session, guarded, tables: &tables, unapplied, lock_waits: Duration::ZERO };
        let rejections = selection.apply_acceptable(tried.clone()).await?;
        let pause = started.elapsed().saturating_sub(selection.lock_waits) * PAUSE_FACTOR;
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

    /// Returns the children of `tables` that are replicated, or through which a foreign key action can reach a replicated table.
    /// A child that has left the job has outdated rows, whose own children the source may have kept.
    async fn guarded_children(
        &self,
        session: &mut Session,
        tables: &[LinkedChanges<'_>],
    ) -> Result<BTreeSet<TableName>> {
        let is_replicated = |table: &TableName| {
            self.targets.iter().any(|it| it.name == table.name && (it.schema.is_none() || it.schema == table.schema))
        };
        let children: BTreeSet<_> = tables.iter().flat_map(|table| &table.references).map(|it| &it.child).collect();
        let mut guarded = BTreeSet::new();
        for child in children {
            if is_replicated(child)
                || joint_changes::reached_by_actions(session, child).await?.iter().any(is_replicated)
            {
                guarded.insert(child.clone());
            }
        }
        Ok(guarded)
    }
}

/// The search for the tables whose changes can be applied. It refers to them by their indexes.
struct Selection<'s, 'a> {
    session: &'s mut Session,
    /// The tables whose rows no foreign key action may change, unless their own changes do the same.
    guarded: BTreeSet<TableName>,
    tables: &'s [LinkedChanges<'a>],
    unapplied: BTreeSet<usize>,
    /// The duration of the first attempt that a lock has ended. It does not lengthen the pause, because no retry waits that long.
    lock_waits: Duration,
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
        let started = Instant::now();
        self.session.execute("SAVEPOINT weir_tables; SET CONSTRAINTS ALL DEFERRED").await?;
        let rejection = match self.apply(selected).await {
            Err(error) if is_lock_timeout(&error) => Some(error),
            result => result?,
        };
        if rejection.is_some() {
            self.session.execute("ROLLBACK TO SAVEPOINT weir_tables").await?;
        } else {
            self.unapplied.retain(|table| !selected.contains(table));
        }
        self.session.execute("RELEASE SAVEPOINT weir_tables").await?;
        if rejection.as_ref().is_some_and(is_lock_timeout) && self.lock_waits.is_zero() {
            self.lock_waits = started.elapsed();
            self.session.execute(SHORTEN_LOCK_WAITS).await?;
        }
        Ok(rejection)
    }

    /// Like [`Selection::attempt`], but the caller must undo a rejected attempt.
    async fn apply(&mut self, selected: &[usize]) -> Result<Option<Error>> {
        let tables: Vec<_> = selected.iter().map(|table| &self.tables[*table]).collect();
        let mut replaced = BTreeSet::new();
        let mut rejection = self.unconfirmed_action(selected, &mut replaced).await?;
        if rejection.is_none() {
            rejection = joint_changes::apply(self.session, &tables).await?;
        }
        if let Some(cause) = rejection.take_if(|error| !replaced.is_empty() || joint_changes::is_conflict(error)) {
            rejection = replaced_rows::apply(self.session, &tables, &replaced, cause).await?;
        }
        match rejection {
            None => joint_changes::attempt(self.session, &["SET CONSTRAINTS ALL IMMEDIATE".to_owned()]).await,
            rejection => Ok(rejection),
        }
    }

    /// Rejects the tables if an action such as `ON DELETE CASCADE` would change a replicated row that their own changes do not.
    /// The log has the effects of the source's actions, so such a row is outdated, or the source lacks the foreign key. If
    /// replacing the rows of some parents avoids all such actions, `replaced` receives these parents.
    async fn unconfirmed_action(
        &mut self,
        selected: &[usize],
        replaced: &mut BTreeSet<TableName>,
    ) -> Result<Option<Error>> {
        let tables = self.tables;
        let changes_of = |target: &TableName, among: &[usize]| {
            among.iter().map(|index| &tables[*index].changes).find(|changes| changes.target() == *target)
        };
        let unapplied = Vec::from_iter(self.unapplied.iter().copied());
        let mut parents = BTreeSet::new();
        let mut avoidable = None;
        for index in &unapplied {
            let table = &tables[*index];
            let parent = table.changes.target();
            for reference in &table.references {
                let child = &reference.child;
                let changes = changes_of(child, selected);
                if !selected.contains(index) {
                    if changes.is_some() && table.updates_child(reference) {
                        return Ok(Some(dependence(child, &parent)));
                    }
                } else if !self.guarded.contains(child) {
                    if table.may_confuse_actions(self.session, reference).await? {
                        return Ok(Some(ambiguous_delete(&parent, child)));
                    }
                } else {
                    let mut error = dependence(&parent, child);
                    match table.action_on(self.session, reference, changes).await? {
                        Action::Confirmed => {}
                        Action::OnMovedValues => {
                            parents.insert(parent.clone());
                            avoidable = Some(error);
                        }
                        Action::Unconfirmed if changes.is_none() && changes_of(child, &unapplied).is_some() => {
                            return Ok(Some(error));
                        }
                        Action::Unconfirmed => {
                            error
                                .message
                                .push_str("; if the source no longer has that foreign key, drop it in the target too");
                            return Ok(Some(error));
                        }
                    }
                }
            }
        }
        *replaced = parents;
        Ok(avoidable)
    }
}

const DEPENDENCE: &str = "a foreign key makes table";

fn dependence(table: &TableName, other: &TableName) -> Error {
    Error::invalid(format!("{DEPENDENCE} \"{}\" wait for the changes of table \"{}\"", table.name, other.name))
}

fn ambiguous_delete(parent: &TableName, child: &TableName) -> Error {
    Error::invalid(format!(
        "the key of a row of \"{}\" may have changed, and its delete would act on table \"{}\", which is not replicated; \
         change the key in the target too, or delete the row there",
        parent.name, child.name
    ))
}

fn violates_foreign_key(error: &Error) -> bool {
    ["(SQLSTATE 23503)", "(SQLSTATE 23001)", DEPENDENCE].iter().any(|sign| error.message.contains(sign))
}
