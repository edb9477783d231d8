//! Keeps the [epochs](weir_types::log_epochs) of a stream's partitions in `epochs.json`.

use std::collections::BTreeMap;
use std::path::Path;

use tracing::warn;
use weir_types::Result;
use weir_types::ids::PartitionId;
use weir_types::log_epochs::{LogEpoch, LogEpochs};

use super::StreamState;
use crate::disk::{from_json, read_file, replace_file, to_json};

const FILE: &str = "epochs.json";

/// Reads the epochs of a stream. A partition without an entry is in its first epoch.
pub(super) fn read(dir: &Path) -> Result<BTreeMap<PartitionId, LogEpochs>> {
    let path = dir.join(FILE);
    read_file(&path)?.map_or(Ok(BTreeMap::new()), |bytes| from_json(&path, &bytes))
}

impl StreamState {
    pub(crate) fn epochs_of(&self, partition: PartitionId) -> LogEpochs {
        self.epochs.get(&partition).cloned().unwrap_or_default()
    }

    /// Begins an epoch at the end of each partition. If that cannot be recorded, the previous epoch continues, because a
    /// stream on a full disk must stay readable.
    pub(crate) fn with_new_epoch(mut self) -> Self {
        let id = uuid::Uuid::new_v4().as_fields().0;
        let mut epochs = self.epochs.clone();
        for partition in self.open_partitions() {
            let own = epochs.entry(partition.id()).or_default();
            *own = own.between(partition.head(), partition.end()).followed_by(LogEpoch { id, start: partition.end() });
        }
        match to_json(&epochs).and_then(|bytes| replace_file(&self.dir.join(FILE), &bytes)) {
            Ok(()) => self.epochs = epochs,
            Err(error) => warn!(stream = %self.name, %error, "could not begin a log epoch"),
        }
        self
    }
}
