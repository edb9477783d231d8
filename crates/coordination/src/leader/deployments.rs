//! Gives each TaskManager only the parts of a snapshot that its subtasks can need. The parts list every block of the
//! job's state, so sending all of them would cost the size of the manifest times the number of TaskManagers.
//!
//! Invariant: a subtask restores the same rows and the same event time from its share as from the whole snapshot.

use std::collections::BTreeMap;

use weir_types::deployment::Deployment;
use weir_types::ids::TaskManagerId;
use weir_types::key_range::KeyRange;
use weir_types::snapshot::OperatorSnapshot;

/// Builds the deployments of one attempt.
pub(super) struct DeploymentSplitter {
    /// The deployment without the parts in `parts`.
    common: Deployment,
    parts: Vec<OperatorSnapshot>,
    /// For each part, the key hashes whose owners need it.
    audiences: Vec<Option<KeyRange>>,
    /// The key ranges of each TaskManager's subtasks.
    ranges: BTreeMap<TaskManagerId, Vec<KeyRange>>,
}

impl DeploymentSplitter {
    pub(super) fn new(mut common: Deployment) -> Self {
        let parts = match &mut common.restore {
            // In a handover, a subtask also reads the state of other key ranges.
            Some(restore) if common.handover.is_none() => std::mem::take(&mut restore.operators),
            _ => Vec::new(),
        };
        let chains: BTreeMap<_, _> = common.graph.chains().iter().map(|chain| (chain.id, chain.parallelism)).collect();
        let mut ranges: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for placement in &common.placements {
            let range = chains
                .get(&placement.chain)
                .and_then(|parallelism| KeyRange::of_subtask(placement.index, *parallelism).ok());
            let range = range.unwrap_or(KeyRange::FULL);
            let owned = ranges.entry(placement.task_manager.clone()).or_default();
            if !owned.contains(&range) {
                owned.push(range);
            }
        }
        Self { common, audiences: audiences(&parts), parts, ranges }
    }

    /// Returns the deployment for one TaskManager.
    pub(super) fn share_of(&self, task_manager: &TaskManagerId) -> Deployment {
        let mut deployment = self.common.clone();
        if let Some(restore) = &mut deployment.restore {
            let owned = self.ranges.get(task_manager).map(Vec::as_slice).unwrap_or_default();
            for (part, audience) in self.parts.iter().zip(&self.audiences) {
                if audience.is_some_and(|audience| owned.iter().any(|range| range.overlaps(audience))) {
                    restore.operators.push(part.clone());
                }
            }
        }
        deployment
    }
}

/// Returns, for each part, the key hashes whose owners need it.
fn audiences(parts: &[OperatorSnapshot]) -> Vec<Option<KeyRange>> {
    let mut audiences: Vec<_> = parts.iter().map(covered_hashes).collect();
    // A subtask whose keys no part covers resumes from the operator's lowest watermark.
    let mut earliest = BTreeMap::new();
    for (index, part) in parts.iter().enumerate() {
        let known = earliest.entry(&part.uid).or_insert(index);
        if part.watermark_ms < parts[*known].watermark_ms {
            *known = index;
        }
    }
    for index in earliest.into_values() {
        audiences[index] = Some(KeyRange::FULL);
    }
    audiences
}

/// Returns the smallest range that contains the rows and the emission times of a part, or `None` if it has neither.
fn covered_hashes(part: &OperatorSnapshot) -> Option<KeyRange> {
    let concerns_all_keys =
        !part.written_keys.is_empty() || part.output_position.is_some() || !part.failed_rows.is_empty();
    if concerns_all_keys || part.files.iter().any(|file| file.blocks.is_empty()) {
        return Some(KeyRange::FULL);
    }
    let blocks = part.files.iter().flat_map(|file| &file.blocks).map(|block| block.hashes);
    let ranges = blocks.chain(part.released.iter().map(|released| released.hashes));
    KeyRange::new(ranges.clone().map(KeyRange::start).min()?, ranges.map(KeyRange::end).max()?).ok()
}

#[cfg(test)]
mod tests {
    use weir_types::snapshot::{Released, StateBlock, StateFile};

    use super::*;

    #[test]
    fn a_part_goes_to_the_owners_of_its_keys_and_the_earliest_of_each_operator_to_all() {
        let range = |start, end| KeyRange::new(start, end).unwrap();
        let part =
            |uid: &str, watermark_ms| OperatorSnapshot { uid: uid.to_owned(), watermark_ms, ..Default::default() };
        let file = |hashes| StateFile {
            blocks: vec![StateBlock { offset: 0, bytes: 1, rows: 1, hashes, crc32c: 0 }],
            ..StateFile::default()
        };
        let parts = [
            OperatorSnapshot { files: vec![file(range(5, 6)), file(range(1, 2))], ..part("a", 9) },
            OperatorSnapshot { released: vec![Released { hashes: range(10, 19), until_ms: 9 }], ..part("a", 9) },
            part("a", 8),
            part("a", 9),
            part("b", 9),
        ];
        let all = Some(KeyRange::FULL);
        assert_eq!(audiences(&parts), [Some(range(1, 6)), Some(range(10, 19)), all, None, all]);
    }
}
