//! Commits staged transactions exactly once.
//!
//! The commit that adds a transaction's files also records it in a marker, and its staged manifest is deleted afterwards. A
//! table is always loaded before a manifest is read. A transaction that is neither marked nor staged is therefore lost, unless
//! its job has ended and removed the marker.

pub(crate) mod edit;
mod marker;
pub(crate) mod snapshot;
mod upserts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_storage::concurrently;
use weir_types::ids::BarrierId;
use weir_types::{Code, Error, Result};

use self::edit::Edit;
use self::marker::Marker;
use self::snapshot::NewSnapshot;
use crate::manifest::{self, Content, Entry, Manifest};
use crate::metadata::{Properties, SnapshotRef, Update};
use crate::staging::{MANIFEST_SUFFIX, StagedTransaction, WriterId};
use crate::table::{Change, change_together};
use crate::{Table, TableHandle, maintenance, tags};

/// The key in the summary of a snapshot that has only added rows, and deleted those with their keys.
pub(crate) const UPSERTS_KEY: &str = "weir.upserts";

/// A transaction with the barrier at which it was prepared.
pub type Prepared = (BarrierId, StagedTransaction);

/// Commits transactions to tables of one catalog, in one commit if the catalog can do that. Returns a description of each
/// transaction that is lost.
///
/// # Errors
/// Any other failure, after which the call must be repeated.
pub fn commit(sinks: &[(TableHandle, Vec<Prepared>)]) -> Result<Vec<String>> {
    // The snapshot of a savepoint must not have later rows.
    let tagged = sinks.iter().flat_map(|(_, all)| all).filter(|(_, staged)| staged.savepoint.is_some());
    let ends: BTreeSet<BarrierId> = tagged.map(|(barrier, _)| *barrier).chain([BarrierId(u64::MAX)]).collect();
    let mut lost = Vec::new();
    for end in &ends {
        let mut branches = BTreeMap::<_, Vec<_>>::new();
        for (handle, transactions) in sinks {
            for prepared in transactions.iter().filter(|(barrier, _)| ends.range(barrier..).next() == Some(end)) {
                branches.entry(&prepared.1.branch).or_default().push((handle, prepared));
            }
        }
        for transactions in branches.into_values() {
            lost.extend(commit_round(&transactions)?);
        }
    }
    Ok(lost)
}

fn commit_round(transactions: &[(&TableHandle, &Prepared)]) -> Result<Vec<String>> {
    let mut tables = BTreeMap::<String, (&TableHandle, Vec<&Prepared>)>::new();
    for (handle, prepared) in transactions {
        tables.entry(handle.key()).or_insert_with(|| (handle, Vec::new())).1.push(prepared);
    }
    let mut tables = Vec::from_iter(tables.into_values());
    for (_, transactions) in &mut tables {
        transactions.sort_by_key(|(barrier, staged)| (*barrier, &staged.manifest));
        transactions.dedup();
    }
    let is_atomic = tables.len() == 1 || tables[0].0.catalog.has_transactions()?;
    let groups = Vec::from_iter(tables.chunks(if is_atomic { tables.len() } else { 1 }));
    Ok(concurrently(&groups, |group| commit_atomically(group)).into_iter().collect::<Result<Vec<_>>>()?.concat())
}

fn commit_atomically(tables: &[(&TableHandle, Vec<&Prepared>)]) -> Result<Vec<String>> {
    let handles = Vec::from_iter(tables.iter().map(|(handle, _)| *handle));
    let mut outcomes = Vec::from_iter(tables.iter().map(|_| Outcome::default()));
    let loaded = change_together(&handles, |index, table| {
        outcomes[index] = Outcome::default();
        plan(table, &tables[index].1, &mut outcomes[index])
    })?;
    for (table, outcome) in loaded.iter().zip(&outcomes) {
        table.io.discard(&outcome.obsolete);
        maintenance::schedule(table);
    }
    Ok(outcomes.into_iter().flat_map(|outcome| outcome.lost).collect())
}

#[derive(Default)]
struct Outcome {
    lost: Vec<String>,
    /// The staged files that the table does not need after the commit.
    obsolete: Vec<String>,
}

fn plan(table: &Table, transactions: &[&Prepared], outcome: &mut Outcome) -> Result<Change> {
    let mut markers = BTreeMap::<&WriterId, Marker>::new();
    let mut pending = Vec::new();
    for (barrier, staged) in transactions {
        if staged.table_uuid != table.uuid() {
            outcome.lost.push(format!("table {} has been dropped and created again", table.handle.name));
            continue;
        }
        outcome.obsolete.push(staged.manifest.clone());
        let writer = &staged.author.writer;
        if Marker::of(&table.metadata, writer).covers(&staged.author, *barrier) {
            continue;
        }
        match staged_files(table, staged)? {
            Some(files) => {
                markers
                    .entry(writer)
                    .or_insert_with(|| Marker::of(&table.metadata, writer))
                    .add(&staged.author, *barrier);
                pending.push((staged, files));
            }
            None => outcome.lost.push(format!("{} does not exist", staged.manifest)),
        }
    }
    let Some((first, _)) = pending.first() else { return Ok(Change::default()) };
    table.metadata.check_writable()?;
    let head = table.metadata.base(&first.branch);
    let updates = markers.iter().map(|(writer, marker)| (Marker::key(writer), marker.value())).collect();
    let mut change = Change::from(vec![Update::SetProperties { updates }]);
    let overwrites = pending.iter().any(|(staged, _)| staged.overwrites);
    let files = || pending.iter().flat_map(|(_, files)| files);
    let [added, removed] =
        if overwrites || pending.iter().any(|(staged, files)| !staged.key_ids.is_empty() && !files.is_empty()) {
            let current = table.files(head)?;
            let mut edit = Edit::default();
            upserts::apply(table, &current, &pending, &mut edit)?;
            edit.resolve(table, &current, &mut change)?
        } else {
            [files().map(|file| Arc::new(Entry { sequence_number: 0, ..Entry::clone(file) })).collect(), Vec::new()]
        };
    let added_paths: BTreeSet<_> = added.iter().map(|file| &file.path).collect();
    outcome.obsolete.extend(files().filter(|file| !added_paths.contains(&file.path)).map(|file| file.path.clone()));
    let savepoint = pending.iter().find_map(|(staged, _)| staged.savepoint.as_ref());
    let mut snapshot_id = head.map(|head| head.snapshot_id);
    if !added.is_empty() || !removed.is_empty() || (savepoint.is_some() && head.is_none()) {
        let has_data = added.iter().any(|file| file.content == Content::Data);
        let deletes = !removed.is_empty() || added.iter().any(|file| file.content != Content::Data);
        let operation = [["append", "delete"], ["append", "overwrite"]][usize::from(has_data)][usize::from(deletes)];
        let summary = Properties::from_iter((!overwrites).then(|| (UPSERTS_KEY.to_owned(), true.to_string())));
        snapshot_id =
            Some(NewSnapshot { branch: &first.branch, operation, added, removed, summary }.write(table, &mut change)?);
    }
    change.updates.extend(savepoint.zip(snapshot_id).map(|(savepoint, snapshot_id)| Update::SetSnapshotRef {
        ref_name: tags::of_output(savepoint, &first.branch),
        target: SnapshotRef::tag(snapshot_id),
    }));
    Ok(change)
}

/// Returns the files of a transaction in the order of their steps, or `None` if it is not staged.
fn staged_files(table: &Table, staged: &StagedTransaction) -> Result<Option<Vec<Arc<Entry>>>> {
    let description = Manifest { path: staged.manifest.clone(), spec_id: staged.spec_id, ..Manifest::default() };
    match table.io.read(&staged.manifest) {
        Err(error) if error.code == Code::NotFound => {
            // Storage that is not mounted lacks every file.
            let witness =
                table.metadata.base(&staged.branch).map_or(&table.metadata_location, |head| &head.manifest_list);
            table.io.read(witness).map_err(unreachable_files)?;
            Ok(None)
        }
        bytes => manifest::decode(&description, bytes?).map(Some),
    }
}

fn unreachable_files(error: Error) -> Error {
    Error::unavailable("the JobManager cannot read the files of the Iceberg table")
        .with_detail(error.message)
        .with_hint("Every JobManager and TaskManager needs access to the warehouse under the same path.")
}

/// Removes the traces of a sink whose job has ended and has nothing left to commit. An update can give the job the same sink
/// again, in an attempt after `last_attempt`.
///
/// # Errors
/// The error of the catalog or the storage.
pub fn close(handle: &TableHandle, writer: &WriterId, last_attempt: u32) -> Result<()> {
    let Some(table) = handle.find()? else { return Ok(()) };
    let deleted = maintenance::delete_aborted(&table, writer, |author| author.attempt <= last_attempt);
    // Without the marker, a restore would commit a staged transaction again.
    if staged_names(&table, writer)?.is_empty() {
        let key = Marker::key(writer);
        handle.change(|table| {
            let is_unused = Marker::of(&table.metadata, writer).last_attempt().is_some_and(|it| it <= last_attempt);
            let removal = is_unused.then(|| Update::RemoveProperties { removals: vec![key.clone()] });
            Ok(Vec::from_iter(removal).into())
        })?;
    }
    deleted
}

/// Returns whether a table has a marker or a staged transaction of a sink.
///
/// # Errors
/// The error of the storage.
pub fn has_traces(table: &Table, writer: &WriterId) -> Result<bool> {
    Ok(table.property(&Marker::key(writer)).is_some() || !staged_names(table, writer)?.is_empty())
}

fn staged_names(table: &Table, writer: &WriterId) -> Result<Vec<String>> {
    let mut names = table.io.names(&table.metadata.directory("data"), &writer.file_prefix(&table.metadata))?;
    names.retain(|name| name.ends_with(MANIFEST_SUFFIX));
    Ok(names)
}
