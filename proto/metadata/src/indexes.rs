//! Converts the indexes of materialized tables to and from their replicated forms.

use weir_coordination::metadata::{ChangeIndexes, IndexChange, IndexRecord, Indexes};
use weir_types::index::{IndexColumn, TableIndex};
use weir_types::{Error, Result};

use super::commands::{optional, request_from_pb};
use super::required;
use crate::pb;

impl From<TableIndex> for pb::Index {
    fn from(TableIndex { name, table, columns }: TableIndex) -> Self {
        let column =
            |IndexColumn { name, is_descending, nulls_first }| pb::IndexColumn { name, is_descending, nulls_first };
        Self { name, table, columns: columns.into_iter().map(column).collect() }
    }
}

impl From<pb::Index> for TableIndex {
    fn from(pb::Index { name, table, columns }: pb::Index) -> Self {
        let column =
            |pb::IndexColumn { name, is_descending, nulls_first }| IndexColumn { name, is_descending, nulls_first };
        Self { name, table, columns: columns.into_iter().map(column).collect() }
    }
}

impl From<ChangeIndexes> for pb::ChangeIndexes {
    fn from(ChangeIndexes { request, namespace, change, is_conditional }: ChangeIndexes) -> Self {
        let (created, dropped) = match change {
            IndexChange::Create(index) => (Some(index.into()), Vec::new()),
            IndexChange::Drop(names) => (None, names),
        };
        Self { request: optional(request.as_ref()), namespace, created, dropped, is_conditional }
    }
}

impl TryFrom<pb::ChangeIndexes> for ChangeIndexes {
    type Error = Error;

    fn try_from(command: pb::ChangeIndexes) -> Result<Self> {
        let pb::ChangeIndexes { request, namespace, created, dropped, is_conditional } = command;
        let change = created.map_or(IndexChange::Drop(dropped), |index| IndexChange::Create(index.into()));
        Ok(Self { request: request_from_pb(request)?, namespace, change, is_conditional })
    }
}

pub(super) fn indexes_to_pb(indexes: &Indexes) -> Vec<pb::IndexRecord> {
    let records =
        indexes.iter().flat_map(|(namespace, records)| records.iter().cloned().map(move |record| (namespace, record)));
    let stored = |(namespace, IndexRecord { index, table_id }): (&String, _)| pb::IndexRecord {
        namespace: namespace.clone(),
        index: Some(index.into()),
        table_id,
    };
    records.map(stored).collect()
}

pub(super) fn indexes_from_pb(records: Vec<pb::IndexRecord>) -> Result<Indexes> {
    let mut indexes = Indexes::new();
    for pb::IndexRecord { namespace, index, table_id } in records {
        indexes.entry(namespace).or_default().push(IndexRecord { index: required("index", index)?.into(), table_id });
    }
    Ok(indexes)
}
