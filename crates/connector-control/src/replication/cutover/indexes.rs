//! Copies indexes and unique constraints. Between different kinds of databases, only indexes of plain columns have a meaning.

use weir_database_client::{ColumnDescription, Dialect, Session, TableName, ValueType};
use weir_types::ids::truncated;
use weir_types::{Code, Error, Result};

use super::{Cutover, TablePair, malformed_catalog, unsupported};

/// The length of a key of InnoDB, in characters of four bytes.
const KEY_CHARACTERS_MAX: u64 = 768;
/// The part of that length which suffices for a value that is not a string.
const VALUE_CHARACTERS: u64 = 8;
const NAME_BYTES_MAX: usize = 63;
/// The number of names that are tried for one index.
const NAMES_MAX: usize = 99;

const POSTGRES_INDEXES: &str = "
    SELECT i.relname, indisunique OR indisexclusion,
        CASE WHEN indexprs IS NULL AND indpred IS NULL AND NOT indisexclusion AND amname IN ('btree', 'hash') THEN
            (SELECT json_agg(json_build_array(attname, NULL) ORDER BY place)
             FROM unnest(indkey::int2[]) WITH ORDINALITY AS k (number, place)
             JOIN pg_attribute ON attrelid = indrelid AND attnum = number WHERE place <= indnkeyatts)
        ELSE '[]' END,
        substr(definition, strpos(definition, qualified || 'USING ') + length(qualified)),
        coalesce((SELECT concat('UNIQUE', CASE WHEN condeferrable THEN ' DEFERRABLE' END,
            CASE WHEN condeferred THEN ' INITIALLY DEFERRED' END)
         FROM pg_constraint WHERE conindid = indexrelid AND contype = 'u' AND t.relkind = 'r'),
            (SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conindid = indexrelid AND contype = 'x'), '')
    FROM pg_index JOIN pg_class i ON i.oid = indexrelid JOIN pg_am ON pg_am.oid = i.relam
        JOIN pg_class t ON t.oid = indrelid JOIN pg_namespace n ON n.oid = t.relnamespace,
        pg_get_indexdef(indexrelid) AS definition, format('%I.%I ', nspname, t.relname) AS qualified
    WHERE indisvalid AND indrelid = ";

#[derive(Debug)]
struct Index {
    name: String,
    /// Whether the index rejects rows, as that of an exclusion constraint does too.
    is_unique: bool,
    /// The columns with the lengths of their prefixes. There are none if the index has expressions or a condition, or is no tree.
    columns: Vec<(String, Option<u64>)>,
    /// The part of PostgreSQL's `CREATE INDEX` after the table.
    definition: Option<String>,
    /// The definition of the PostgreSQL constraint that owns the index. That of a unique one has no columns.
    constraint: Option<String>,
}

impl Index {
    fn is_equivalent(&self, other: &Self) -> bool {
        let has_same_parts = match (&self.definition, &other.definition) {
            (Some(own), Some(other)) => own == other,
            _ if self.columns.is_empty() => self.name == other.name,
            _ => self.columns.iter().map(|(name, _)| name).eq(other.columns.iter().map(|(name, _)| name)),
        };
        has_same_parts && self.is_unique == other.is_unique && self.exclusion() == other.exclusion()
    }

    fn exclusion(&self) -> Option<&str> {
        self.constraint.as_deref().filter(|constraint| constraint.starts_with("EXCLUDE"))
    }

    /// Returns whether the index compares a column. For one with expressions, a mention of the name suffices.
    fn compares(&self, column: &str) -> bool {
        let mut words =
            self.definition.iter().flat_map(|it| it.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
        self.columns.iter().any(|(name, _)| name == column)
            || (self.columns.is_empty() && words.any(|word| word == column))
    }

    /// Returns the statements that give the target of `pair` this index, and adds the ways in which it differs to `warnings`.
    fn statements(
        &self,
        name: &str,
        pair: &TablePair<'_>,
        dialect: Dialect,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<String>> {
        let is_native = self.definition.is_some() && dialect == Dialect::Postgres;
        let is_copied = |name: &str| {
            pair.table.column(name).is_some() || (is_native && pair.source.column(name).is_ok_and(|it| it.is_generated))
        };
        if let Some((column, _)) = self.columns.iter().find(|(name, _)| !is_copied(name)) {
            return Err(unsupported(format!("column {column} is not replicated")));
        }
        let table = dialect.quote_table(&pair.target.name);
        let create = if self.is_unique { "CREATE UNIQUE INDEX" } else { "CREATE INDEX" };
        let name = dialect.quote(name);
        if let (Some(definition), Dialect::Postgres) = (&self.definition, dialect) {
            let constraint = self.constraint.iter().map(|constraint| match constraint.strip_prefix("UNIQUE") {
                Some(timing) => format!("ALTER TABLE {table} ADD CONSTRAINT {name} UNIQUE USING INDEX {name}{timing}"),
                None => format!("ALTER TABLE {table} ADD CONSTRAINT {name} {constraint}"),
            });
            let index = self.exclusion().is_none().then(|| format!("{create} {name} ON {table} {definition}"));
            return Ok(index.into_iter().chain(constraint).collect());
        }
        if self.columns.is_empty() {
            warnings.push("the target does not enforce it".to_owned());
            return Err(unsupported("it is not an index of plain columns"));
        }
        let parts = self.plain_parts(pair, warnings)?.join(", ");
        if self.definition.as_ref().is_some_and(|definition| definition.ends_with("NULLS NOT DISTINCT")) {
            warnings.push("the target accepts several rows with NULL".to_owned());
        }
        Ok(vec![format!("{create} {name} ON {table} ({parts})")])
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

impl Cutover<'_> {
    pub(super) async fn copy_indexes(&mut self, pair: &TablePair<'_>) -> Result<()> {
        let existing = list(&mut self.target, &pair.target.name).await?;
        for index in list(&mut self.source, &pair.source.name).await? {
            let object = format!("index {} of table {}", index.name, pair.table.qualified_name());
            let mut differences = self.different_equalities(&index, pair);
            let mut statements = Ok(Vec::new());
            if !existing.iter().any(|other| index.is_equivalent(other)) {
                let name = self.free_name(&index, pair, &existing).await?;
                statements = index.statements(&name, pair, self.target.dialect(), &mut differences);
            }
            if !index.is_unique {
                differences.clear();
            }
            if !differences.is_empty() && !self.options.allows_differences {
                statements = Err(different_constraint(&std::mem::take(&mut differences)));
            }
            self.run(object, statements, differences).await?;
        }
        Ok(())
    }

    /// Describes the columns of an index for which the target considers other values equal than the source does.
    fn different_equalities(&self, index: &Index, pair: &TablePair<'_>) -> Vec<String> {
        let difference = |source: &ColumnDescription| {
            let target = pair.target.column(&source.name).ok()?;
            let rules = [self.equalities[0].rule(source), self.equalities[1].rule(target)];
            let [before, after] = rules.map(|rule| rule.map_or("exactly".to_owned(), |name| format!("as {name}")));
            (before != after)
                .then(|| format!("the source compares column {} {before}, and the target {after}", source.name))
        };
        pair.source.columns.iter().filter(|column| index.compares(&column.name)).filter_map(difference).collect()
    }

    /// Returns the name of an index in the target. Another one may have its own, such as that of a column that was set aside.
    async fn free_name(&mut self, index: &Index, pair: &TablePair<'_>, existing: &[Index]) -> Result<String> {
        let dialect = self.target.dialect();
        let table = &pair.target.name;
        // MySQL's names are only unique within a table.
        let needs_prefix = dialect == Dialect::Postgres && index.definition.is_none();
        let usual = if needs_prefix { format!("{}_{}", table.name, index.name) } else { index.name.clone() };
        let mut name = truncated(&usual, NAME_BYTES_MAX).to_owned();
        for number in 2..=NAMES_MAX {
            let is_taken = match dialect {
                Dialect::MySql => name == "PRIMARY" || existing.iter().any(|it| it.name.eq_ignore_ascii_case(&name)),
                Dialect::Postgres => {
                    let qualified = dialect.quote_table(&TableName { name: name.clone(), ..table.clone() });
                    let query = format!("SELECT '' WHERE to_regclass({}) IS NOT NULL", dialect.literal(&qualified));
                    !self.target.strings(&query).await?.is_empty()
                }
            };
            if !is_taken {
                break;
            }
            name = format!("{}_{number}", truncated(&usual, NAME_BYTES_MAX - "_99".len()));
        }
        Ok(name)
    }
}

fn different_constraint(differences: &[String]) -> Error {
    Error::new(Code::FailedPrecondition, "the target would accept or reject other rows than the source")
        .with_detail(differences.join("; "))
        .with_hint(
            "Enforce the rule in the target yourself if the application needs it, as with an index on lower(column). Then repeat \
             the command with --allow-differences.",
        )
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
