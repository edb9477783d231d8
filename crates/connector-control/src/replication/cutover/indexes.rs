//! Copies indexes and unique constraints. Between different kinds of databases, only indexes of plain columns have a meaning.

use weir_database_client::{Dialect, Session, TableName, ValueType};
use weir_types::Result;
use weir_types::ids::truncated;

use super::{Cutover, TablePair, malformed_catalog, unsupported};

/// The characters by which MySQL indexes a long string that need not be unique. Four such columns fit into a key.
const PREFIX_LENGTH: u64 = 191;
const NAME_BYTES_MAX: usize = 63;

const POSTGRES_INDEXES: &str = "
    SELECT i.relname, indisunique,
        CASE WHEN indexprs IS NULL AND indpred IS NULL AND amname IN ('btree', 'hash') THEN
            (SELECT json_agg(json_build_array(attname, NULL) ORDER BY place)
             FROM unnest(indkey::int2[]) WITH ORDINALITY AS k (number, place)
             JOIN pg_attribute ON attrelid = indrelid AND attnum = number WHERE place <= indnkeyatts)
        ELSE '[]' END,
        substr(definition, strpos(definition, qualified || 'USING ') + length(qualified)),
        coalesce((SELECT concat('UNIQUE USING INDEX ', quote_ident(i.relname), CASE WHEN condeferrable THEN ' DEFERRABLE' END,
            CASE WHEN condeferred THEN ' INITIALLY DEFERRED' END)
         FROM pg_constraint WHERE conindid = indexrelid AND contype = 'u' AND t.relkind = 'r'), '')
    FROM pg_index JOIN pg_class i ON i.oid = indexrelid JOIN pg_am ON pg_am.oid = i.relam
        JOIN pg_class t ON t.oid = indrelid JOIN pg_namespace n ON n.oid = t.relnamespace,
        pg_get_indexdef(indexrelid) AS definition, format('%I.%I ', nspname, t.relname) AS qualified
    WHERE indisvalid AND NOT indisexclusion AND indrelid = ";

#[derive(Debug)]
struct Index {
    name: String,
    is_unique: bool,
    /// The columns with the lengths of their prefixes. There are none if the index has expressions or a condition, or is no tree.
    columns: Vec<(String, Option<u64>)>,
    /// The part of PostgreSQL's `CREATE INDEX` after the table.
    definition: Option<String>,
    /// The definition of the PostgreSQL constraint that owns the index.
    constraint: Option<String>,
}

impl Index {
    fn is_equivalent(&self, other: &Self) -> bool {
        let has_same_parts = match (&self.definition, &other.definition) {
            (Some(own), Some(other)) => own == other,
            _ if self.columns.is_empty() => self.name == other.name,
            _ => self.columns.iter().map(|(name, _)| name).eq(other.columns.iter().map(|(name, _)| name)),
        };
        has_same_parts && self.is_unique == other.is_unique
    }

    /// Returns the statements that give the target of `pair` this index.
    fn statements(&self, pair: &TablePair<'_>, dialect: Dialect) -> Result<Vec<String>> {
        if let Some((column, _)) = self.columns.iter().find(|(name, _)| pair.table.column(name).is_none()) {
            return Err(unsupported(format!("column {column} is not replicated")));
        }
        let table = dialect.quote_table(&pair.target.name);
        let create = if self.is_unique { "CREATE UNIQUE INDEX" } else { "CREATE INDEX" };
        let mut name = self.name.clone();
        if let (Some(definition), Dialect::Postgres) = (&self.definition, dialect) {
            let name = dialect.quote(&name);
            let constraint = self.constraint.iter().map(|it| format!("ALTER TABLE {table} ADD CONSTRAINT {name} {it}"));
            return Ok([format!("{create} {name} ON {table} {definition}")].into_iter().chain(constraint).collect());
        }
        if self.columns.is_empty() {
            return Err(unsupported("it is not an index of plain columns"));
        }
        if dialect == Dialect::Postgres {
            // MySQL's names are only unique within a table.
            name = truncated(&format!("{}_{name}", pair.target.name.name), NAME_BYTES_MAX).to_owned();
        }
        let mut parts = Vec::new();
        for (column, prefix) in &self.columns {
            let found = pair.target.column(column)?;
            let is_long = matches!(found.value_type, ValueType::Text | ValueType::Bytes) && found.length().is_none();
            let prefix = prefix.or((is_long && !self.is_unique).then_some(PREFIX_LENGTH));
            let prefix = prefix.filter(|_| dialect == Dialect::MySql).map(|length| format!("({length})"));
            parts.push(dialect.quote(&found.name) + &prefix.unwrap_or_default());
        }
        Ok(vec![format!("{create} {} ON {table} ({})", dialect.quote(&name), parts.join(", "))])
    }
}

impl Cutover<'_> {
    pub(super) async fn copy_indexes(&mut self, pair: &TablePair<'_>) -> Result<()> {
        let existing = list(&mut self.target, &pair.target.name).await?;
        for index in list(&mut self.source, &pair.source_name()).await? {
            if !existing.iter().any(|other| index.is_equivalent(other)) {
                let object = format!("index {} of table {}", index.name, pair.table.qualified_name());
                self.run(object, index.statements(pair, self.target.dialect())).await?;
            }
        }
        Ok(())
    }
}

async fn list(session: &mut Session, table: &TableName) -> Result<Vec<Index>> {
    match session.dialect() {
        Dialect::Postgres => postgres_indexes(session, table).await,
        Dialect::MySql => mysql_indexes(session, table).await,
    }
}

async fn postgres_indexes(session: &mut Session, table: &TableName) -> Result<Vec<Index>> {
    let name = Dialect::Postgres.literal(&Dialect::Postgres.quote_table(table));
    let rows = session.text_rows(&format!("{POSTGRES_INDEXES}{name}::regclass ORDER BY 1")).await?;
    let index = |row: Vec<String>| {
        let [name, is_unique, columns, definition, constraint] = <[String; 5]>::try_from(row).ok()?;
        Some(Index {
            name,
            is_unique: is_unique == "t",
            columns: serde_json::from_str(&columns).ok()?,
            definition: Some(definition),
            constraint: Some(constraint).filter(|constraint| !constraint.is_empty()),
        })
    };
    rows.into_iter().map(index).collect::<Option<_>>().ok_or_else(malformed_catalog)
}

async fn mysql_indexes(session: &mut Session, table: &TableName) -> Result<Vec<Index>> {
    let query = format!(
        "SELECT INDEX_NAME, NON_UNIQUE, COLUMN_NAME IS NOT NULL AND INDEX_TYPE IN ('BTREE', 'HASH'), COLUMN_NAME, SUB_PART
         FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} ORDER BY INDEX_NAME, SEQ_IN_INDEX",
        Dialect::MySql.literal(table.schema.as_deref().unwrap_or_default()),
        Dialect::MySql.literal(&table.name)
    );
    let rows = session.text_rows(&query).await?.into_iter().map(<[String; 5]>::try_from);
    let rows = rows.collect::<Result<Vec<_>, _>>().map_err(|_| malformed_catalog())?;
    let index = |parts: &[[String; 5]]| {
        let [name, is_repeatable, ..] = &parts[0];
        let is_plain = parts.iter().all(|[_, _, is_plain, ..]| is_plain == "1");
        let columns = parts.iter().filter(|_| is_plain).map(|[.., name, prefix]| (name.clone(), prefix.parse().ok()));
        Index {
            name: name.clone(),
            is_unique: is_repeatable == "0",
            columns: columns.collect(),
            definition: None,
            constraint: None,
        }
    };
    Ok(rows.chunk_by(|one, next| one[0] == next[0]).map(index).collect())
}
