//! The functions on the sizes of objects.

use weir_pg_types::params::{INT8, NAME, NUMERIC, OID, REGCLASS, TEXT};
use weir_pg_types::{Call, Datum, Error, Result, Volatility};

use super::{Library, oid, relation};
use crate::objects::RelationKind;
use crate::{SystemCatalog, oids};

const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];

pub(super) fn register(library: &mut Library) {
    for name in ["pg_relation_size", "pg_table_size", "pg_total_relation_size"] {
        library.scalar(name, &[REGCLASS], INT8, relation_size);
    }
    library.scalar("pg_relation_size", &[REGCLASS, TEXT], INT8, |catalog, call| {
        if call.text(1)? == "main" { relation_size(catalog, call) } else { Ok(0.into()) }
    });
    // The size of a table includes that of its index.
    library.scalar("pg_indexes_size", &[REGCLASS], INT8, |catalog, call| {
        Ok(relation(catalog, call, 0)?.map(|_| 0).into())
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
    library
        .scalar("pg_size_pretty", &[INT8], TEXT, |_, call| Ok(format_size(call.int(0)?.into()).into()))
        .with_volatility(Volatility::Immutable);
    library
        .scalar("pg_size_pretty", &[NUMERIC], TEXT, |_, call| {
            let size = call.numeric(0)?;
            match size.truncate(0)?.to_scaled(0) {
                Some(bytes) if bytes.unsigned_abs() < 10 << 10 => Ok(format!("{size} bytes").into()),
                Some(bytes) => Ok(format_size(bytes).into()),
                None => Err(Error::unsupported(format!("a size of {size} bytes"))),
            }
        })
        .with_volatility(Volatility::Immutable);
}

/// Returns the size of a relation, or NULL if it is unknown.
fn relation_size(catalog: &SystemCatalog, call: &Call<'_>) -> Result<Datum> {
    let size = relation(catalog, call, 0)?.and_then(|relation| match relation.kind {
        RelationKind::Table => relation.description.size_bytes,
        RelationKind::View | RelationKind::Index(_) => Some(0),
    });
    Ok(size.map(u64::cast_signed).into())
}

fn total_size(catalog: &SystemCatalog) -> Datum {
    let sizes = catalog.objects().of_kind(RelationKind::Table).map(|table| table.description.size_bytes);
    sizes.sum::<Option<u64>>().map(u64::cast_signed).into()
}

/// Writes a size in the smallest unit in which it rounds to less than 10,240.
fn format_size(bytes: i128) -> String {
    let in_unit = |power: usize| (bytes.unsigned_abs() + (1 << (10 * power)) / 2) >> (10 * power);
    let power = (0..UNITS.len()).find(|power| in_unit(*power) < 10 << 10).unwrap_or(UNITS.len() - 1);
    format!("{}{} {}", if bytes < 0 { "-" } else { "" }, in_unit(power), UNITS[power])
}
