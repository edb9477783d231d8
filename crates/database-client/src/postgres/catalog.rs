//! Reads table descriptions from the system catalogs of PostgreSQL 12 and later.

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use weir_types::Result;

use super::error;
use crate::description::table_not_found;
use crate::{ColumnDescription, Dialect, TableDescription, TableName};

const TABLE: &str = "
    SELECT c.oid, n.nspname::text, c.relname::text, c.reltuples::int8, c.relkind = 'v'
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = to_regclass($1)";

/// The recursion replaces a domain, or an array of a domain, with its base type.
const COLUMNS: &str = "
    SELECT a.attname::text,
        (WITH RECURSIVE base (type, modifier, depth) AS (
            SELECT a.atttypid, a.atttypmod, 0
            UNION ALL
            SELECT CASE WHEN d.oid = t.oid THEN b.oid ELSE b.typarray END, d.typtypmod, depth + 1
            FROM base JOIN pg_type t ON t.oid = base.type
                JOIN pg_type d ON d.oid = CASE WHEN t.typtype = 'd' THEN t.oid ELSE t.typelem END
                JOIN pg_type b ON b.oid = d.typbasetype)
         SELECT format_type(type, modifier) FROM base WHERE type <> 0 ORDER BY depth DESC LIMIT 1),
        NOT a.attnotnull, a.atthasdef OR a.attidentity <> '' OR own.typdefault IS NOT NULL, a.attgenerated <> '', a.atttypid,
        (SELECT collnamespace::regnamespace::text || '.' || quote_ident(collname) FROM pg_collation c
         WHERE c.oid = a.attcollation AND collname <> 'default')
    FROM pg_attribute a JOIN pg_type own ON own.oid = a.atttypid
    WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";

const KEYS: &str = "
    SELECT i.indisprimary, i.indimmediate, ARRAY(
        SELECT a.attname::text FROM unnest(i.indkey::int2[]) WITH ORDINALITY AS k (number, place)
            JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.number
        WHERE k.place <= i.indnkeyatts ORDER BY k.place)
    FROM pg_index i
    WHERE i.indrelid = $1 AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
    ORDER BY i.indexrelid";

/// Describes a table or view.
///
/// # Errors
/// `NOT_FOUND` if it does not exist.
pub async fn describe(client: &Client, table: &TableName) -> Result<TableDescription> {
    read(client, table).await.map_err(error)?.ok_or_else(|| table_not_found(table))
}

async fn read(client: &Client, table: &TableName) -> Result<Option<TableDescription>, tokio_postgres::Error> {
    let quoted = Dialect::Postgres.quote_table(table);
    let Some(found) = client.query_typed_opt(TABLE, &[(&quoted, Type::TEXT)]).await? else { return Ok(None) };
    let oid: u32 = found.try_get(0)?;
    let mut description = TableDescription {
        name: TableName::new(found.try_get(1)?, found.try_get(2)?),
        columns: Vec::new(),
        primary_key: Vec::new(),
        unique_keys: Vec::new(),
        estimated_rows: u64::try_from(found.try_get::<_, i64>(3)?).ok(),
        is_view: found.try_get(4)?,
    };
    for row in client.query_typed(COLUMNS, &[(&oid, Type::OID)]).await? {
        description.columns.push(ColumnDescription {
            is_nullable: row.try_get(2)?,
            has_default: row.try_get(3)?,
            is_generated: row.try_get(4)?,
            type_oid: row.try_get(5)?,
            collation: row.try_get(6)?,
            ..ColumnDescription::new(Dialect::Postgres, row.try_get(0)?, row.try_get(1)?)
        });
    }
    for row in client.query_typed(KEYS, &[(&oid, Type::OID)]).await? {
        if row.try_get(0)? {
            description.primary_key = row.try_get(2)?;
        }
        if row.try_get(1)? {
            description.unique_keys.push(row.try_get(2)?);
        }
    }
    Ok(Some(description))
}

/// Describes the result of `(SELECT …) alias` without running it.
pub(crate) async fn describe_subquery(client: &Client, subquery: &str) -> Result<TableDescription> {
    let statement = client.prepare(&format!("SELECT * FROM {subquery}")).await.map_err(error)?;
    let types: Vec<u32> = statement.columns().iter().map(|column| column.type_().oid()).collect();
    let names = client
        .query_typed("SELECT format_type(unnest($1), NULL)", &[(&types, Type::OID_ARRAY)])
        .await
        .map_err(error)?;
    let mut columns = Vec::new();
    for (column, row) in statement.columns().iter().zip(names) {
        columns.push(ColumnDescription::new(Dialect::Postgres, column.name(), row.try_get(0).map_err(error)?));
    }
    Ok(TableDescription {
        name: TableName { schema: None, name: subquery.to_owned() },
        columns,
        primary_key: Vec::new(),
        unique_keys: Vec::new(),
        estimated_rows: None,
        is_view: true,
    })
}
