//! Copies sequences, identity columns and `AUTO_INCREMENT` counters, so that the target continues the source's numbers.

use weir_connector_kinds::replication::ReplicatedTable;
use weir_database_client::{Dialect, Session, TableName};
use weir_types::{Code, Result};

use super::{Cutover, TablePair, malformed_catalog, unsupported};

/// Returns a row for each sequence and each column that uses it. A partition shares the sequence of its table.
const POSTGRES_SEQUENCES: &str = "
    WITH uses AS (
        SELECT objid AS sequence, refobjid AS relation, refobjsubid AS number, NULL AS expression FROM pg_depend
        WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype = 'i'
        UNION ALL
        SELECT refobjid, adrelid, adnum, pg_get_expr(adbin, adrelid) FROM pg_depend JOIN pg_attrdef d ON d.oid = objid
        WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass
    )
    SELECT n.nspname, s.relname, seqincrement,
        concat('INCREMENT ', seqincrement, ' MINVALUE ', seqmin, ' MAXVALUE ', seqmax, CASE WHEN seqcycle THEN ' CYCLE' END),
        coalesce(tn.nspname, ''), coalesce(t.relname, ''), coalesce(attname, ''),
        CASE WHEN attidentity <> '' THEN attidentity::text
            WHEN expression !~ '^nextval[(].*::regclass[)]$' OR expression IS NULL THEN ''
            WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = s.oid AND deptype = 'a'
                AND refobjid = relation AND refobjsubid = number) THEN 's'
            ELSE 'n' END
    FROM pg_sequence JOIN pg_class s ON s.oid = seqrelid JOIN pg_namespace n ON n.oid = s.relnamespace
        LEFT JOIN (uses JOIN pg_class t ON t.oid = relation AND NOT t.relispartition
            JOIN pg_namespace tn ON tn.oid = t.relnamespace
            JOIN pg_attribute ON attrelid = relation AND attnum = number) ON sequence = s.oid
    WHERE s.relpersistence <> 't' ORDER BY 1, 2, 5, 6, 7";

const MYSQL_COUNTERS: &str = "
    SELECT TABLE_SCHEMA, CONCAT(TABLE_NAME, '_', COLUMN_NAME, '_seq'), 1, '', TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, 's'
    FROM information_schema.COLUMNS WHERE EXTRA LIKE '%auto_increment%' ORDER BY 1, 2";

/// A sequence with one of its uses. A MySQL counter has the name that PostgreSQL would give it.
struct Sequence {
    name: TableName,
    increment: i128,
    /// The limits and the increment in PostgreSQL's syntax.
    options: String,
    /// The table and the column that use the sequence.
    column: Option<(TableName, String)>,
    usage: Usage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// The column is an identity that is generated `ALWAYS` or `BY DEFAULT`.
    Identity(&'static str),
    /// The column's default is the next value, and the column owns the sequence.
    Serial,
    /// The column's default is the next value.
    Default,
    /// The application or a longer expression asks for the values.
    Other,
}

/// The state of a sequence, as `setval` takes it.
#[derive(Clone, Copy)]
struct Position {
    value: i128,
    is_used: bool,
}

impl Sequence {
    fn next_value(&self, position: Position) -> i128 {
        position.value + if position.is_used { self.increment } else { 0 }
    }

    fn precedes(&self, one: Position, other: Position) -> bool {
        (self.next_value(other) - self.next_value(one)).signum() == self.increment.signum()
    }

    async fn position(&self, session: &mut Session) -> Result<Position> {
        let dialect = session.dialect();
        let query = match (dialect, &self.column) {
            (Dialect::MySql, Some((table, _))) => format!(
                "SELECT COALESCE(AUTO_INCREMENT, 1), 'f' FROM information_schema.TABLES
                 WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
                dialect.literal(table.schema.as_deref().unwrap_or_default()),
                dialect.literal(&table.name)
            ),
            _ => format!("SELECT last_value, is_called FROM {}", dialect.quote_table(&self.name)),
        };
        let row = session.text_rows(&query).await.map_err(|error| match error.code {
            Code::PermissionDenied => error.with_hint("Grant SELECT on the sequence to the job's user."),
            _ => error,
        })?;
        let [value, is_used] = <[String; 2]>::try_from(row.concat()).map_err(|_| malformed_catalog())?;
        Ok(Position { value: value.parse().map_err(|_| malformed_catalog())?, is_used: is_used == "t" })
    }
}

impl Cutover<'_> {
    pub(super) async fn copy_sequences(&mut self, pairs: &[TablePair<'_>]) -> Result<()> {
        let is_selected = self.plan.discovery.filter()?;
        let existing = list(&mut self.target).await?;
        let sequences = list(&mut self.source).await?;
        for sequence in &sequences {
            let user = match &sequence.column {
                Some((table, column)) => {
                    let is_user = |it: &&TablePair<'_>| it.source.name == *table && it.table.column(column).is_some();
                    let Some(pair) = pairs.iter().find(is_user) else { continue };
                    Some((pair, column.as_str()))
                }
                None if is_selected(sequence.name.schema.as_deref().unwrap_or_default(), &sequence.name.name) => None,
                None => continue,
            };
            let object = match user {
                Some((pair, column)) => format!("sequence of column {column} of table {}", pair.table.qualified_name()),
                None => format!("sequence {}", sequence.name),
            };
            let is_shared = sequences.iter().filter(|other| other.name == sequence.name).count() > 1;
            let statements = match is_shared && self.target.dialect() == Dialect::MySql {
                true => Err(unsupported("MySQL cannot share a counter among columns")),
                false => self.sequence_statements(sequence, user, &existing).await,
            };
            self.run(object, statements, Vec::new()).await?;
        }
        Ok(())
    }

    async fn sequence_statements(
        &mut self,
        sequence: &Sequence,
        user: Option<(&TablePair<'_>, &str)>,
        existing: &[Sequence],
    ) -> Result<Vec<String>> {
        let dialect = self.target.dialect();
        let position = sequence.position(&mut self.source).await?;
        let name = self.target_name(sequence).await?;
        let column = user.map(|(pair, column)| (pair.target.name.clone(), column.to_owned()));
        let attached = existing.iter().find(|other| column.is_some() && other.column == column);
        let namesake = existing.iter().find(|other| dialect == Dialect::Postgres && other.name == name);
        let is_identity = matches!(sequence.usage, Usage::Identity(_));
        let counterpart = attached.or(namesake.filter(|_| !is_identity));
        let is_outdated = match counterpart {
            Some(found) => sequence.precedes(found.position(&mut self.target).await?, position),
            None => true,
        };
        let unattached = user.filter(|_| attached.is_none() && sequence.usage != Usage::Other);
        let mut statements = Vec::new();
        if dialect == Dialect::MySql {
            let (pair, _) = user
                .filter(|_| sequence.usage != Usage::Other && sequence.increment > 0)
                .ok_or_else(|| unsupported("MySQL has only ascending counters of columns"))?;
            let table = dialect.quote_table(&pair.target.name);
            if let Some((_, column)) = unattached {
                let found = pair.target.column(column)?;
                let column = dialect.quote(&found.name);
                let any_null = format!("SELECT '' FROM {table} WHERE {column} IS NULL LIMIT 1");
                if !self.target.strings(&any_null).await?.is_empty() {
                    return Err(unsupported("MySQL would replace the column's NULL values with numbers"));
                }
                statements
                    .push(format!("ALTER TABLE {table} MODIFY {column} {} NOT NULL AUTO_INCREMENT", found.type_name));
            }
            let next = sequence.next_value(position);
            statements.extend(is_outdated.then(|| format!("ALTER TABLE {table} AUTO_INCREMENT = {next}")));
            return Ok(statements);
        }
        let options = &sequence.options;
        let name = dialect.quote_table(counterpart.map_or(&name, |found| &found.name));
        let mut reference = dialect.literal(&name);
        if counterpart.is_none() && !is_identity {
            statements.push(format!("CREATE SEQUENCE IF NOT EXISTS {name} {options}"));
        }
        if let (Some((pair, column)), Some(Usage::Identity(found)), Usage::Identity(kind)) =
            (user, attached.map(|found| found.usage), sequence.usage)
            && found != kind
        {
            let table = dialect.quote_table(&pair.target.name);
            statements.push(format!("ALTER TABLE {table} ALTER {} SET GENERATED {kind}", dialect.quote(column)));
        }
        if let Some((pair, column)) = unattached {
            let table = dialect.quote_table(&pair.target.name);
            let alter = format!("ALTER TABLE {table} ALTER {}", dialect.quote(column));
            if let Usage::Identity(kind) = sequence.usage {
                statements.push(format!("{alter} SET NOT NULL"));
                statements.push(format!("{alter} ADD GENERATED {kind} AS IDENTITY ({options})"));
                reference = format!("pg_get_serial_sequence({}, {})", dialect.literal(&table), dialect.literal(column));
            } else {
                statements.push(format!("{alter} SET DEFAULT nextval({reference})"));
                let ownership = format!("ALTER SEQUENCE {name} OWNED BY {table}.{}", dialect.quote(column));
                statements.extend((sequence.usage == Usage::Serial && counterpart.is_none()).then_some(ownership));
            }
        }
        let Position { value, is_used } = position;
        statements.extend(is_outdated.then(|| format!("SELECT setval({reference}, {value}, {is_used})")));
        Ok(statements)
    }

    /// Returns the qualified name that a table with the name of this sequence would have in the target.
    async fn target_name(&mut self, sequence: &Sequence) -> Result<TableName> {
        let TableName { schema, name } = sequence.name.clone();
        let table = ReplicatedTable { schema: schema.unwrap_or_default(), name, ..ReplicatedTable::default() };
        let mut name = self.target.dialect().parse_table(&self.plan.target_of(&table)?)?;
        if name.schema.is_none() && self.target.dialect() == Dialect::Postgres {
            name.schema = self.target.strings("SELECT current_schema()").await?.pop();
        }
        Ok(name)
    }
}

async fn list(session: &mut Session) -> Result<Vec<Sequence>> {
    let query = match session.dialect() {
        Dialect::Postgres => POSTGRES_SEQUENCES,
        Dialect::MySql => {
            // MySQL would otherwise report the counters of the last day. MariaDB has no such cache.
            if !session.text_rows("SHOW VARIABLES LIKE 'information_schema_stats_expiry'").await?.is_empty() {
                session.execute("SET information_schema_stats_expiry = 0").await?;
            }
            MYSQL_COUNTERS
        }
    };
    let sequence = |row: Vec<String>| {
        let [schema, name, increment, options, table_schema, table, column, usage] =
            <[String; 8]>::try_from(row).ok()?;
        Some(Sequence {
            name: TableName::new(&schema, &name),
            increment: increment.parse().ok()?,
            options,
            column: (!column.is_empty()).then(|| (TableName::new(&table_schema, &table), column)),
            usage: match usage.as_str() {
                "a" => Usage::Identity("ALWAYS"),
                "d" => Usage::Identity("BY DEFAULT"),
                "s" => Usage::Serial,
                "n" => Usage::Default,
                _ => Usage::Other,
            },
        })
    };
    session.text_rows(query).await?.into_iter().map(sequence).collect::<Option<_>>().ok_or_else(malformed_catalog)
}
