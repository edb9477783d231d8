//! The functions on the sizes of objects.

use weir_pg_types::params::{INT8, NAME, OID, REGCLASS, TEXT};
use weir_pg_types::{Call, Datum, Result};

use super::{Library, oid, relation};
use crate::objects::{Relation, RelationKind};
use crate::{SystemCatalog, oids};

pub(super) fn register(library: &mut Library) {
    for name in ["pg_relation_size", "pg_table_size"] {
        library.scalar(name, &[REGCLASS], INT8, relation_size);
    }
    library.scalar("pg_relation_size", &[REGCLASS, TEXT], INT8, |catalog, call| {
        if call.text(1)? == "main" { relation_size(catalog, call) } else { Ok(0.into()) }
    });
    library.scalar("pg_indexes_size", &[REGCLASS], INT8, |catalog, call| {
        Ok(relation(catalog, call, 0)?.map(|relation| indexes_size(relation).cast_signed()).into())
    });
    library.scalar("pg_total_relation_size", &[REGCLASS], INT8, |catalog, call| {
        Ok(relation(catalog, call, 0)?.and_then(size_with_indexes).map(u64::cast_signed).into())
    });
    library.scalar("pg_database_size", &[NAME], INT8, |catalog, call| {
        catalog.database_oid(call.text(0)?).map(|_| total_size(catalog))
    });
    library.scalar("pg_database_size", &[OID], INT8, |catalog, call| {
        Ok((oid(call, 0)? == oids::database_oid(catalog.session.database())).then(|| total_size(catalog)).into())
    });
    for parameter in [NAME, OID] {
        library.scalar("pg_tablespace_size", &[parameter], INT8, |catalog, _| Ok(total_size(catalog)));
    }
}

/// Returns the size of a relation, or NULL if it is unknown.
fn relation_size(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    Ok(relation(catalog, call, 0)?.and_then(own_size).map(u64::cast_signed).into())
}

fn own_size(relation: &Relation) -> Option<u64> {
    if relation.kind == RelationKind::View { Some(0) } else { relation.description.size_bytes }
}

fn indexes_size(relation: &Relation) -> u64 {
    relation.description.indexes.iter().filter_map(|index| index.size_bytes).sum()
}

fn size_with_indexes(relation: &Relation) -> Option<u64> {
    Some(own_size(relation)? + indexes_size(relation))
}

fn total_size(catalog: &SystemCatalog) -> Datum {
    let sizes = catalog.objects().of_kind(RelationKind::Table).map(size_with_indexes);
    sizes.sum::<Option<u64>>().map(u64::cast_signed).into()
}
