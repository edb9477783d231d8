//! The rows of a table in one snapshot, with their indexes.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use weir_pg_catalog::Index;
use weir_sorted_runs::Direction;
use weir_types::Result;
use weir_types::materialized::MaterializedTable;
use xxhash_rust::xxh3::Xxh3;

use super::changes::Changes;
use super::codec::RowCodec;
use super::failures::Failure;
use super::index::{DerivedRuns, ResolvedIndex, VersionIndex};
use super::layers::{KeyGroup, Layers, RangeScan, RowFinder, RunKind};
use super::reader::{ListedRows, OrderedRows, RowReader};
use super::sort_key::all_keys;

/// A name that is derived from content, and is therefore the same on every server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Digest(u128);

impl Digest {
    pub(super) fn of(parts: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        let mut hasher = Xxh3::new();
        parts.into_iter().for_each(|part| hasher.update(format!("{part}\0").as_bytes()));
        Self(hasher.digest128())
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for Digest {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

/// Returns the position of the version of a table that consists of these runs.
pub(super) fn position_of(
    namespace: &str,
    table: &MaterializedTable,
    codec: &RowCodec,
    runs: impl Iterator<Item = Digest>,
) -> Digest {
    let table = [namespace.to_owned(), table.name.clone(), codec.fingerprint.to_string()];
    Digest::of(table.into_iter().chain(runs.map(|name| name.to_string())))
}

/// An immutable version of a table.
#[derive(Clone, Debug)]
pub(crate) struct TableVersion {
    pub(crate) definition: MaterializedTable,
    /// The name under which a subscriber resumes from this version.
    pub(crate) position: Digest,
    /// Set if the rows are incomplete, and must not be read.
    pub(crate) failure: Option<Arc<Failure>>,
    pub(super) layers: Arc<Layers>,
    /// If a layer erases hashes: the indexes by hash, from which a subscriber learns the erased keys.
    pub(super) keys_by_hash: DerivedRuns,
    clustered: Option<Arc<VersionIndex>>,
    /// The secondary indexes, including those that are being built.
    pub(super) secondary: Vec<(ResolvedIndex, Arc<VersionIndex>)>,
}

impl TableVersion {
    pub(super) fn new(namespace: &str, definition: MaterializedTable, layers: Arc<Layers>) -> Self {
        Self {
            position: position_of(namespace, &definition, &layers.codec, layers.all.iter().map(|layer| layer.name)),
            clustered: VersionIndex::clustered(&definition, &layers).map(Arc::new),
            definition,
            failure: None,
            layers,
            keys_by_hash: Vec::new(),
            secondary: Vec::new(),
        }
    }

    /// Returns the schema of the rows.
    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.layers.codec.schema
    }

    /// Returns whether two versions have the same columns and key.
    pub(crate) fn is_comparable(&self, other: &Self) -> bool {
        self.layers.codec.fingerprint == other.layers.codec.fingerprint
    }

    /// Returns the approximate number of rows. A row that has changed recently can count several times.
    pub(crate) fn row_estimate(&self) -> u64 {
        self.layers.all.iter().filter(|layer| layer.is(RunKind::Rows)).map(|layer| layer.run.entry_count()).sum()
    }

    /// Returns the size of the local copy, without its secondary indexes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.layers.all.iter().map(|layer| layer.run.size_bytes()).sum()
    }

    /// Returns the size of a secondary index, if it has been built.
    pub(crate) fn index_bytes(&self, index: &ResolvedIndex) -> Option<u64> {
        let (_, built) =
            self.secondary.iter().find(|(own, built)| own == index && built.missing_entries().is_none())?;
        Some(built.own_runs().map(|(_, run)| run.size_bytes()).sum())
    }

    /// Returns whether the secondary indexes are exactly these, and have all been built.
    pub(super) fn has_indexes(&self, indexes: &[ResolvedIndex]) -> bool {
        self.secondary.iter().map(|(index, _)| index).eq(indexes)
            && self.secondary.iter().all(|(_, built)| built.missing_entries().is_none())
    }

    /// Returns the orders in which queries can read the rows.
    pub(crate) fn indexes(&self) -> Vec<Arc<dyn Index>> {
        let all = self.clustered.iter().chain(self.secondary.iter().map(|(_, built)| built));
        all.filter(|index| index.missing_entries().is_none()).map(|index| Arc::clone(index) as _).collect()
    }

    pub(super) fn is_damaged(&self) -> bool {
        let secondary = self.secondary.iter().flat_map(|(_, built)| built.own_runs().map(|(_, run)| run));
        let mut runs =
            self.layers.all.iter().map(|layer| &layer.run).chain(self.keys_by_hash.iter().flatten()).chain(secondary);
        runs.any(|run| run.is_damaged())
    }

    /// Returns all rows, in the order of their keys.
    pub(crate) fn scan(&self) -> RowReader {
        let scan = RangeScan::new(self.layers.keyed_runs(), vec![all_keys()], Direction::Forward);
        RowReader::new(
            &self.layers.codec,
            OrderedRows { layers: Arc::clone(&self.layers), scan, group: KeyGroup::default() },
        )
    }

    /// Returns the stored rows that have the same keys as `rows`.
    pub(crate) fn lookup(&self, rows: &RecordBatch) -> Result<RowReader> {
        let hashed = self.definition.hashed_columns();
        let columns = Vec::from_iter(hashed.iter().map(|column| Arc::clone(rows.column(*column))));
        let append_key = self.layers.codec.key_encoder(&columns)?;
        let mut keys = vec![Vec::new(); rows.num_rows()];
        keys.iter_mut().enumerate().for_each(|(row, key)| append_key(row, key));
        keys.sort_unstable();
        keys.dedup();
        let listed = ListedRows { keys: keys.into_iter(), finder: RowFinder::new(&self.layers) };
        Ok(RowReader::new(&self.layers.codec, listed))
    }

    /// Returns the changes that turn `old`, which must be [comparable](Self::is_comparable), into this version.
    pub(crate) fn changes_since(&self, old: &Self) -> RowReader {
        RowReader::new(&self.layers.codec, Changes::new(old, self))
    }
}
