//! Reads table descriptions from the system catalogs of PostgreSQL 12 and later.

use tokio_postgres::{Client, SimpleQueryMessage, SimpleQueryRow};
use weir_types::Result;

use super::wire::malformed;
use super::{StatelessClient, error};
use crate::description::table_not_found;
use crate::{ColumnDescription, Dialect, TableDescription, TableName};

/// One query, so that it sees one state of the catalog. It returns a row for the table, for each column, and for each part
/// of a unique key. The recursion replaces a domain, or an array of a domain, with its base type.
const DESCRIPTION: &str = "
    SELECT 'table' AS kind, c.oid AS id, 0 AS place, c.relname::text AS name, n.nspname::text,
        c.reltuples::int8::text, c.relkind = 'v', c.relreplident = 'd', c.relreplident = 'f'
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = $table
    UNION ALL
    SELECT 'column', a.atttypid, a.attnum, a.attname::text,
        (WITH RECURSIVE base (type, modifier, depth) AS (
            SELECT a.atttypid, a.atttypmod, 0
            UNION ALL
            SELECT CASE WHEN d.oid = t.oid THEN b.oid ELSE b.typarray END, d.typtypmod, depth + 1
            FROM base JOIN pg_type t ON t.oid = base.type
                JOIN pg_type d ON d.oid = CASE WHEN t.typtype = 'd' THEN t.oid ELSE t.typelem END
                JOIN pg_type b ON b.oid = d.typbasetype)
         SELECT format_type(type, modifier) FROM base WHERE type <> 0 ORDER BY depth DESC LIMIT 1),
        (SELECT collnamespace::regnamespace::text || '.' || quote_ident(collname) FROM pg_collation c
         WHERE c.oid = a.attcollation AND collname <> 'default'),
        NOT a.attnotnull, a.atthasdef OR a.attidentity <> '' OR own.typdefault IS NOT NULL, a.attgenerated <> ''
    FROM pg_attribute a JOIN pg_type own ON own.oid = a.atttypid
    WHERE a.attrelid = $table AND a.attnum > 0 AND NOT a.attisdropped
    UNION ALL
    SELECT 'key', i.indexrelid, k.place, a.attname::text, NULL, NULL, i.indisprimary, i.indimmediate, i.indisreplident
    FROM pg_index i CROSS JOIN unnest(i.indkey::int2[]) WITH ORDINALITY AS k (number, place)
        JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.number
    WHERE i.indrelid = $table AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
        AND k.place <= i.indnkeyatts";

/// A row of [`DESCRIPTION`].
struct Entry {
    kind: String,
    /// The OID of the table, of a column's type or of a key's index.
    id: u32,
    place: u32,
    name: String,
    texts: [Option<String>; 2],
    flags: [bool; 3],
}

/// Describes a table or view.
///
/// # Errors
/// `NOT_FOUND` if it does not exist.
pub async fn describe(client: &Client, table: &TableName) -> Result<TableDescription> {
    let messages = client.simple_query(&query(table)).await.map_err(error)?;
    let values =
        |row: &SimpleQueryRow| (0..row.len()).map(|index| row.get(index).map(str::to_owned)).collect::<Vec<_>>();
    let rows = messages
        .iter()
        .filter_map(|message| if let SimpleQueryMessage::Row(row) = message { Some(values(row)) } else { None });
    parse(table, rows.collect())
}

impl StatelessClient {
    /// Like [`describe`].
    pub(crate) async fn describe(&mut self, table: &TableName) -> Result<TableDescription> {
        parse(table, self.text_rows(&query(table)).await?)
    }

    /// Describes the result of `(SELECT …) alias` without reading a row.
    pub(crate) async fn describe_subquery(&mut self, subquery: &str) -> Result<TableDescription> {
        let columns = self.columns(&format!("SELECT * FROM {subquery}\nLIMIT 0")).await?;
        let types: Vec<String> = columns.iter().map(|(_, oid)| oid.to_string()).collect();
        let query = format!("SELECT format_type(unnest('{{{}}}'::oid[]), NULL)", types.join(","));
        let type_names = self.text_rows(&query).await?.concat();
        let columns = columns.iter().zip(type_names).map(|((name, _), type_name)| {
            ColumnDescription::new(Dialect::Postgres, name, &type_name.unwrap_or_default())
        });
        Ok(TableDescription {
            name: TableName { schema: None, name: subquery.to_owned() },
            columns: columns.collect(),
            primary_key: Vec::new(),
            unique_keys: Vec::new(),
            replication_key: Vec::new(),
            is_replicable_without_key: false,
            estimated_rows: None,
            is_view: true,
            oid: None,
        })
    }
}

fn query(table: &TableName) -> String {
    let name = Dialect::Postgres.literal(&Dialect::Postgres.quote_table(table));
    DESCRIPTION.replace("$table", &format!("to_regclass({name})"))
}

fn parse(table: &TableName, rows: Vec<Vec<Option<String>>>) -> Result<TableDescription> {
    let mut entries = rows.into_iter().map(Entry::parse).collect::<Option<Vec<_>>>().ok_or_else(malformed)?;
    entries.sort_by_key(|entry| (if entry.kind == "key" { entry.id } else { 0 }, entry.place));
    let of_kind = |kind: &str| entries.iter().filter(|entry| entry.kind == kind).collect::<Vec<_>>();
    let found = of_kind("table").pop().ok_or_else(|| table_not_found(table))?;
    let [schema, estimated_rows] = &found.texts;
    let mut description = TableDescription {
        name: TableName { schema: schema.clone(), name: found.name.clone() },
        columns: of_kind("column").into_iter().map(Entry::column).collect(),
        primary_key: Vec::new(),
        unique_keys: Vec::new(),
        replication_key: Vec::new(),
        is_replicable_without_key: found.flags[2],
        estimated_rows: estimated_rows.as_ref().and_then(|rows| rows.parse().ok()),
        is_view: found.flags[0],
        oid: Some(found.id),
    };
    for parts in of_kind("key").chunk_by(|one, next| one.id == next.id) {
        let [is_primary, is_immediate, is_replica_identity] = parts[0].flags;
        let names: Vec<String> = parts.iter().map(|part| part.name.clone()).collect();
        if is_primary {
            description.primary_key.clone_from(&names);
        }
        if is_replica_identity {
            description.replication_key.clone_from(&names);
        }
        if is_immediate {
            description.unique_keys.push(names);
        }
    }
    let [_, logs_primary_key, logs_whole_rows] = found.flags;
    if logs_primary_key || logs_whole_rows {
        description.replication_key.clone_from(&description.primary_key);
    }
    if logs_whole_rows && description.replication_key.is_empty() {
        description.replication_key = description.required_unique_key();
    }
    Ok(description)
}

impl Entry {
    fn parse(row: Vec<Option<String>>) -> Option<Self> {
        let [kind, id, place, name, first, second, flags @ ..] = <[Option<String>; 9]>::try_from(row).ok()?;
        Some(Self {
            kind: kind?,
            id: id?.parse().ok()?,
            place: place?.parse().ok()?,
            name: name?,
            texts: [first, second],
            flags: flags.map(|flag| flag.as_deref() == Some("t")),
        })
    }

    fn column(&self) -> ColumnDescription {
        let [type_name, collation] = &self.texts;
        let [is_nullable, has_default, is_generated] = self.flags;
        ColumnDescription {
            is_nullable,
            has_default,
            is_generated,
            type_oid: self.id,
            collation: collation.clone(),
            ..ColumnDescription::new(Dialect::Postgres, &self.name, type_name.as_deref().unwrap_or_default())
        }
    }
}
