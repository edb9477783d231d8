//! Copies indexes and unique constraints. Between different kinds of databases, only indexes of plain columns have a meaning.

use weir_database_client::{ColumnDescription, Dialect, Session, TableName, ValueType};
use weir_types::Result;
use weir_types::ids::truncated;

use super::{Cutover, TablePair, malformed_catalog, unsupported};

/// The length of a key of InnoDB, in characters of four bytes.
const KEY_CHARACTERS_MAX: u64 = 768;
/// The part of that length which suffices for a value that is not a string.
const VALUE_CHARACTERS: u64 = 8;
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

    /// Returns the statements that give the target of `pair` this index, and adds the ways in which it differs to `warnings`.
    fn statements(&self, pair: &TablePair<'_>, dialect: Dialect, warnings: &mut Vec<String>) -> Result<Vec<String>> {
        let is_native = self.definition.is_some() && dialect == Dialect::Postgres;
        let is_copied = |name: &str| {
            pair.table.column(name).is_some() || (is_native && pair.source.column(name).is_ok_and(|it| it.is_generated))
        };
        if let Some((column, _)) = self.columns.iter().find(|(name, _)| !is_copied(name)) {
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
        let parts = self.plain_parts(pair, warnings)?.join(", ");
        if self.definition.as_ref().is_some_and(|definition| definition.ends_with("NULLS NOT DISTINCT")) {
            warnings.push("the target accepts several rows with NULL".to_owned());
        }
        if !self.is_unique {
            warnings.clear();
        }
        Ok(vec![format!("{create} {} ON {table} ({parts})", dialect.quote(&name))])
    }

    fn plain_parts(&self, pair: &TablePair<'_>, warnings: &mut Vec<String>) -> Result<Vec<String>> {
        let mut columns = Vec::new();
        for (name, prefix) in &self.columns {
            let [source, target] = [pair.source.column(name)?, pair.target.column(name)?];
            let length = if is_string(target) { prefix.or(source.length()) } else { Some(VALUE_CHARACTERS) };
            columns.push((source, target, *prefix, length.unwrap_or(KEY_CHARACTERS_MAX)));
        }
        // The longest strings are shortened until the key fits.
        let fits =
            |limit: &u64| columns.iter().map(|(.., length)| length.min(limit)).sum::<u64>() <= KEY_CHARACTERS_MAX;
        let limit = (1..=KEY_CHARACTERS_MAX).rev().find(fits).unwrap_or(1);
        let mut parts = Vec::new();
        for (source, target, prefix, length) in columns {
            let name = &target.name;
            let quoted = target.dialect.quote(name);
            if ignores_case(source) && !ignores_case(target) {
                warnings.push(format!("the target accepts values of column {name} that differ only in letter case"));
            }
            let length = length.min(limit);
            if target.dialect == Dialect::Postgres {
                parts.push(quoted);
                warnings.extend(prefix.map(|_| format!("the target compares column {name} as a whole")));
            } else if is_string(target) && target.length().is_none_or(|whole| length < whole) {
                parts.push(format!("{quoted}({length})"));
                let is_shortened = prefix.or(source.length()).is_none_or(|compared| length < compared);
                warnings
                    .extend(is_shortened.then(|| format!("the target compares only {length} characters of {name}")));
            } else {
                parts.push(quoted);
            }
        }
        Ok(parts)
    }
}

fn is_string(column: &ColumnDescription) -> bool {
    matches!(column.value_type, ValueType::Text | ValueType::Bytes)
}

fn ignores_case(column: &ColumnDescription) -> bool {
    column.type_name == "citext" || column.collation.as_ref().is_some_and(|name| name.ends_with("_ci"))
}

impl Cutover<'_> {
    pub(super) async fn copy_indexes(&mut self, pair: &TablePair<'_>) -> Result<()> {
        let existing = list(&mut self.target, &pair.target.name).await?;
        for index in list(&mut self.source, &pair.source.name).await? {
            if !existing.iter().any(|other| index.is_equivalent(other)) {
                let object = format!("index {} of table {}", index.name, pair.table.qualified_name());
                let mut warnings = Vec::new();
                let statements = index.statements(pair, self.target.dialect(), &mut warnings);
                self.run(object, statements, warnings).await?;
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
