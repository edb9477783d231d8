//! Opens a snapshot from its directory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use weir_state::manifest::{Manifest, read_manifest};
use weir_state::merge::table_names;
use weir_state::open_store;
use weir_state::store::SnapshotStore;
use weir_state::verify::{self, Report};
use weir_types::Result;
use weir_types::ids::OperatorUid;
use weir_types::snapshot::OperatorSnapshot;
use weir_types::spelling::{agreeing, plural};

use crate::table::Table;

/// A snapshot opened for inspection. The manifest is loaded, and state files are read on demand.
#[derive(Clone)]
pub struct Snapshot {
    manifest: Arc<Manifest>,
    tables: Vec<Arc<Table>>,
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("id", &self.manifest.snapshot).field("tables", &self.tables).finish()
    }
}

impl Snapshot {
    /// Opens the snapshot in a directory, given as a path or a URL.
    ///
    /// # Errors
    /// `NOT_FOUND` if there is no snapshot, `FAILED_PRECONDITION` if it was aborted, and `CORRUPT`, `UNSUPPORTED` or
    /// `IO` if it cannot be read.
    pub fn open(location: &str) -> Result<Self> {
        let store: Arc<dyn SnapshotStore> = Arc::from(open_store(location)?);
        let manifest = read_manifest(store.as_ref())?;
        let mut parts: BTreeMap<(OperatorUid, String), Vec<OperatorSnapshot>> = BTreeMap::new();
        for part in manifest.operators.iter().filter(|part| !part.is_in_flight()) {
            for name in table_names(std::slice::from_ref(part)) {
                let files = part.files.iter().filter(|file| file.table == name).cloned().collect();
                let own = OperatorSnapshot { files, splits: Vec::new(), prepared: None, ..part.clone() };
                parts.entry((part.uid.clone(), name.to_owned())).or_default().push(own);
            }
        }
        let tables = parts.into_iter().map(|((operator, name), parts)| Table::new(operator, name, &store, parts));
        // Skip tables that consist only of tombstones, since they have no rows.
        let tables = tables.filter(|table| table.files().any(|file| !file.deletes)).map(Arc::new).collect();
        Ok(Self { manifest: Arc::new(manifest), tables })
    }

    /// Returns the snapshot's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns a warning if the state tables do not reflect all rows before the sources' positions.
    pub fn in_flight_warning(&self) -> Option<String> {
        let rows = self.manifest.in_flight()?.rows;
        Some(format!(
            "checkpoint {} is unaligned: its state tables do not include {} that {} in flight; a savepoint \
             has no such rows",
            self.manifest.snapshot,
            plural(rows, "row"),
            agreeing(rows, "was", "were")
        ))
    }

    /// Returns the state tables, sorted by operator and name.
    pub fn tables(&self) -> &[Arc<Table>] {
        &self.tables
    }

    /// Returns the distinct operator uids in sorted order.
    pub fn operators(&self) -> Vec<&OperatorUid> {
        let parts = self.manifest.operators.iter().filter(|part| !part.is_in_flight());
        let mut uids: Vec<_> = parts.map(|operator| &operator.uid).collect();
        uids.sort_unstable();
        uids.dedup();
        uids
    }
}

/// Verifies the snapshot in a directory by reading every byte. Calls `progress` with the number of bytes read.
///
/// # Errors
/// The same as [`Snapshot::open`]. Damaged files are listed in the report instead of causing an error.
pub fn verify_directory(location: &str, progress: &mut dyn FnMut(u64)) -> Result<Report> {
    verify::verify(open_store(location)?.as_ref(), progress)
}
