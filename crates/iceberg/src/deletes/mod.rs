//! Finds the rows of data files that delete files remove.

pub(crate) mod keys;
pub(crate) mod positions;

use std::collections::HashMap;
use std::sync::Arc;

use roaring::RoaringBitmap;
use weir_types::Result;

use crate::Table;
use crate::datum::Partition;
use crate::manifest::{Content, Entry};
use crate::metadata::TableMetadata;

/// The delete files of a snapshot, by the data files to which they can apply.
#[derive(Default)]
pub(crate) struct DeleteIndex<'a> {
    by_file: HashMap<&'a str, Vec<&'a Arc<Entry>>>,
    by_partition: HashMap<(i32, &'a Partition), Vec<&'a Arc<Entry>>>,
    global: Vec<&'a Arc<Entry>>,
}

impl<'a> DeleteIndex<'a> {
    pub(crate) fn new(table: &TableMetadata, deletes: &'a [Arc<Entry>]) -> Self {
        let mut index = Self::default();
        for file in deletes {
            let is_global = || table.spec(file.spec_id).is_ok_and(|spec| spec.is_unpartitioned());
            match positions::only_target(file) {
                Some(path) => index.by_file.entry(path).or_default().push(file),
                None if file.content == Content::EqualityDeletes && is_global() => index.global.push(file),
                None => index.by_partition.entry((file.spec_id, &file.partition)).or_default().push(file),
            }
        }
        index
    }

    /// Returns the delete files that may remove rows of `data`.
    pub(crate) fn of(&self, table: &TableMetadata, data: &Entry) -> Vec<Arc<Entry>> {
        let own = self.by_file.get(data.path.as_str());
        let shared = self.by_partition.get(&(data.spec_id, &data.partition));
        let applies = |file: &&&Arc<Entry>| match file.content {
            Content::EqualityDeletes => {
                data.sequence_number < file.sequence_number
                    && keys::may_overlap(table, &file.equality_ids, [file, data])
            }
            _ => data.sequence_number <= file.sequence_number,
        };
        own.into_iter()
            .chain(shared)
            .flatten()
            .chain(&self.global)
            .filter(applies)
            .map(|file| Arc::clone(file))
            .collect()
    }
}

/// Returns the positions of the rows of `data` that some of its delete files remove.
pub(crate) fn deleted_rows<'e>(
    table: &Table,
    data: &Arc<Entry>,
    deletes: impl IntoIterator<Item = &'e Arc<Entry>>,
) -> Result<RoaringBitmap> {
    let mut rows = RoaringBitmap::new();
    for file in deletes {
        if file.content == Content::EqualityDeletes {
            rows |= &*keys::equal_rows(table, file, data)?;
        } else if let Some(own) = positions::read(table, file)?.get(&data.path) {
            rows |= own;
        }
    }
    Ok(rows & data.all_rows())
}
