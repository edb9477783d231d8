//! Detects the operations for which PostgreSQL logs no rows, by comparing its catalog with a summary of an earlier state.
//!
//! The summary has a fixed size, because it is stored in the source's position. It thus also covers the time during
//! which the job is stopped.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use weir_connector_kinds::postgres_cdc::{publication, skips_truncate};
use weir_connector_kinds::replication::{ColumnHistory, PlannedTypes};
use weir_connector_kinds::unlogged::UnloggedChange;
use weir_database_client::postgres::{self, Connection};
use weir_types::Result;
use weir_types::graph::SourceSpec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::catalog::{SourceRelation, named_tables, stored_fields};

/// The kinds of entries that have a [`Digest`] in the summary, in their stored order. The sum of the scales follows them.
const SUMMARISED: [&str; 8] =
    ["partition", "file", "scanned name", "column", "column version", "label", "publication", "membership"];

/// The highest OID, the number, and the hash of the entries of one kind. New objects normally have higher OIDs, so they
/// can be excluded from a later comparison.
type Digest = [u32; 3];

/// An OID, and a property of its object.
type Entry = (u32, String);

/// How the entries up to the highest OID of a digest have changed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Difference {
    None,
    Fewer,
    Replaced,
    More,
}

/// Returns the changes since the summary `previous`, which may be empty, with the certain ones first, and the new summary.
///
/// # Errors
/// If the catalog cannot be read.
pub async fn compare(
    client: &Connection,
    spec: &SourceSpec,
    relations: &[SourceRelation],
    previous: &[u32],
) -> Result<(Vec<UnloggedChange>, Vec<u32>)> {
    let highest_partition = previous.first().copied().unwrap_or(u32::MAX);
    let entries = CatalogEntries::read(client, spec, relations, highest_partition).await?;
    let is_continued = PlannedTypes::of(&spec.connector).is_some_and(|it| it.history != ColumnHistory::default());
    let mut changes = entries.changes_since(previous, is_continued);
    if entries.has("unlogged partition") {
        changes.insert(0, UnloggedChange::PartitionNotLogged);
    }
    let named = BTreeSet::from_iter(named_tables(client, &spec.connector).await?);
    let captured = relations.iter().map(|relation| relation.oid).collect();
    if !named.is_subset(&captured) && !named.is_superset(&captured) {
        changes.insert(0, UnloggedChange::TableReplaced);
    }
    if skips_truncate(&spec.connector) {
        changes
            .retain(|change| !matches!(change, UnloggedChange::PartitionRemoved | UnloggedChange::PartitionRewritten));
    }
    let digests = SUMMARISED.into_iter().flat_map(|kind| digest(entries.of(kind)));
    Ok((changes, digests.chain([entries.total_scale()]).collect()))
}

/// The result of `definition.sql`, by kind and in ascending order.
struct CatalogEntries(BTreeMap<String, Vec<Entry>>);

impl CatalogEntries {
    async fn read(
        client: &Connection,
        spec: &SourceSpec,
        relations: &[SourceRelation],
        highest_partition: u32,
    ) -> Result<Self> {
        let oids: Vec<u32> = relations.iter().map(|relation| relation.oid).collect();
        let mut names = BTreeSet::new();
        for field in stored_fields(spec) {
            for relation in relations {
                names.insert(relation.description.column(field.name())?.name.clone());
            }
        }
        let names = Vec::from_iter(names);
        let publication = publication(&spec.connector)?;
        let rows =
            client.query(include_str!("definition.sql"), &[&oids, &names, &publication, &highest_partition]).await;
        let mut entries = BTreeMap::<String, Vec<Entry>>::new();
        entries.insert("scanned name".to_owned(), names.into_iter().map(|name| (0, name)).collect());
        for row in rows.map_err(postgres::error)? {
            let entry = (row.try_get(1).map_err(postgres::error)?, row.try_get(2).map_err(postgres::error)?);
            entries.entry(row.try_get(0).map_err(postgres::error)?).or_default().push(entry);
        }
        entries.values_mut().for_each(|entries| entries.sort());
        Ok(Self(entries))
    }

    fn of(&self, kind: &str) -> &[Entry] {
        self.0.get(kind).map(Vec::as_slice).unwrap_or_default()
    }

    fn has(&self, kind: &str) -> bool {
        self.0.contains_key(kind)
    }

    fn total_scale(&self) -> u32 {
        self.of("scale").iter().filter_map(|(_, scale)| scale.parse().ok()).fold(0, u32::saturating_add)
    }

    /// `is_continued` is set if the job may have changed its columns since the summary without a new copy.
    fn changes_since(&self, summary: &[u32], is_continued: bool) -> Vec<UnloggedChange> {
        let (digests, [scale]) = summary.as_chunks::<3>() else { return Vec::new() };
        let digests: BTreeMap<&str, &Digest> = SUMMARISED.into_iter().zip(digests).collect();
        let difference_of =
            |kind: &str| digests.get(kind).map_or(Difference::None, |old| difference(**old, self.of(kind)));
        let has_changed = |kind: &str| difference_of(kind) != Difference::None;
        let has_lost = |kind: &str| matches!(difference_of(kind), Difference::Fewer | Difference::Replaced);
        // A restored job can read other columns, or use another publication.
        let has_same_columns = !has_changed("scanned name");
        let has_same_publication =
            digests.get("publication").is_some_and(|old| old[0] == digest(self.of("publication"))[0]);
        let has_older_partition = matches!(difference_of("partition"), Difference::More | Difference::Replaced);
        let has_new_files = self.has("partition") && has_changed("file");
        // The labels of other columns cannot be told from renamed ones.
        let has_other_labels = if has_same_columns { has_lost("label") } else { is_continued && has_changed("label") };
        let findings = [
            (has_lost("partition"), UnloggedChange::PartitionRemoved),
            (has_same_columns && has_changed("column"), UnloggedChange::ColumnReplaced),
            (has_same_columns && self.total_scale() < *scale, UnloggedChange::ColumnRounded),
            (has_other_labels, UnloggedChange::LabelRenamed),
            (has_same_publication && has_lost("membership"), UnloggedChange::Unpublished),
            (has_older_partition || self.has("attached partition"), UnloggedChange::PartitionAttached),
            (has_changed("file") && has_changed("column version"), UnloggedChange::ColumnRewritten),
            (has_new_files || self.has("rewritten partition"), UnloggedChange::PartitionRewritten),
            (has_changed("publication"), UnloggedChange::PublicationAltered),
        ];
        findings.into_iter().filter_map(|(is_found, change)| is_found.then_some(change)).collect()
    }
}

fn digest(entries: &[Entry]) -> Digest {
    let hash =
        entries.iter().fold(0_u64, |hash, (oid, value)| xxh3_64_with_seed(value.as_bytes(), hash ^ u64::from(*oid)));
    [entries.last().map_or(0, |(oid, _)| *oid), entries.len() as u32, hash as u32]
}

fn difference([highest, old_count, old_hash]: Digest, entries: &[Entry]) -> Difference {
    let [_, count, hash] = digest(&entries[..entries.partition_point(|(oid, _)| *oid <= highest)]);
    match count.cmp(&old_count) {
        Ordering::Less => Difference::Fewer,
        Ordering::Greater => Difference::More,
        Ordering::Equal if hash == old_hash => Difference::None,
        Ordering::Equal => Difference::Replaced,
    }
}
