//! Finds the MySQL tables of a source, and matches their columns with the declared ones.

use arrow_schema::DataType;
use weir_connector_kinds::cdc::declared_key;
use weir_connector_kinds::mysql_cdc::{TIME_ZONE, TableFilter};
use weir_database_client::{ColumnDecoder, ColumnDescription, Dialect, TableName, mysql};
use weir_types::graph::SourceSpec;
use weir_types::{Code, Error, Result};

use super::column::ColumnClass;
use super::column_orders::ColumnOrders;
use super::server::Connection;

/// A column that a source reads.
#[derive(Clone, PartialEq)]
pub struct CapturedColumn {
    /// The index among all columns of the table.
    pub ordinal: usize,
    /// The class of its type.
    pub class: ColumnClass,
    /// The server's description.
    pub description: ColumnDescription,
}

/// The present definition of a MySQL table, as far as one source needs it.
pub struct TableSchema {
    /// The table's name.
    pub name: TableName,
    /// The lower-case names of all columns, in order.
    pub column_names: Vec<String>,
    /// The physical columns of the scan in their order, followed by the other columns of the two keys.
    pub columns: Vec<CapturedColumn>,
    /// The indexes into `columns` of the key that orders the initial snapshot. It is empty if the table has none.
    pub key: Vec<usize>,
    /// The indexes into `columns` of the declared `PRIMARY KEY`.
    pub declared_key: Vec<usize>,
    /// The server's estimate of the number of rows.
    pub estimated_rows: u64,
}

impl TableSchema {
    /// Describes a table.
    ///
    /// # Errors
    /// If the table does not exist, or a declared column does not fit it.
    pub async fn load(connection: &mut Connection, name: &TableName, spec: &SourceSpec) -> Result<Self> {
        // This waits for a running ALTER TABLE. It fails if privileges hide a column, which would shift the others.
        connection.query(&format!("SELECT * FROM {} LIMIT 0", Dialect::MySql.quote_table(name))).await?;
        if connection.is_mariadb() && !spec.connector.kind.is_bounded(&spec.connector) {
            check_unversioned(connection, name).await?;
        }
        let table = mysql::describe(&mut connection.driver, name).await?;
        let capture = |name: &str| -> Result<CapturedColumn> {
            let description = table.column(name)?.clone();
            let ordinal = table.columns.iter().take_while(|column| column.name != description.name).count();
            Ok(CapturedColumn { ordinal, class: ColumnClass::of(&description)?, description })
        };
        let scanned = physical_columns(spec).map(|index| capture(spec.scan_schema.field(index).name()));
        let mut columns = scanned.collect::<Result<Vec<_>>>()?;
        let mut index_of = |name: &str| -> Result<usize> {
            let column = capture(name)?;
            let index = columns.iter().take_while(|known| known.ordinal != column.ordinal).count();
            if index == columns.len() {
                columns.push(column);
            }
            Ok(index)
        };
        let is_required = |name: &String| table.column(name).is_ok_and(|column| !column.is_nullable);
        let mut keys = std::iter::once(&table.primary_key).chain(&table.unique_keys);
        let key = keys.find(|key| !key.is_empty() && key.iter().all(is_required));
        let schema = Self {
            name: name.clone(),
            column_names: table.columns.iter().map(|column| column.name.to_lowercase()).collect(),
            key: key.into_iter().flatten().map(|name| index_of(name)).collect::<Result<_>>()?,
            declared_key: declared_key(&spec.connector).into_iter().map(index_of).collect::<Result<_>>()?,
            columns,
            estimated_rows: table.estimated_rows.unwrap_or(0),
        };
        schema.decoders(spec)?;
        Ok(schema)
    }

    /// Creates a decoder for each physical column of the scan.
    pub fn decoders(&self, spec: &SourceSpec) -> Result<Vec<ColumnDecoder>> {
        let zone = spec.connector.text(TIME_ZONE).unwrap_or("UTC");
        let fields = physical_columns(spec).map(|index| spec.scan_schema.field(index));
        let columns = fields.zip(&self.columns);
        columns.map(|(field, column)| ColumnDecoder::new(field, &column.description)?.with_time_zone(zone)).collect()
    }

    /// Returns a warning for each column whose declared type rounds its values.
    pub(super) fn rounding_warnings(&self, spec: &SourceSpec) -> Vec<String> {
        let columns = physical_columns(spec).zip(&self.columns);
        let warnings =
            columns.filter_map(|(index, column)| column.description.rounding_warning(spec.scan_schema.field(index)));
        warnings.map(|warning| format!("table {}: {warning}", spec.table)).collect()
    }

    /// Returns whether a MySQL `TIMESTAMP` is read as a local time.
    pub(super) fn depends_on_time_zone(&self, spec: &SourceSpec) -> bool {
        physical_columns(spec).zip(&self.columns).any(|(index, column)| {
            matches!(column.class, ColumnClass::Timestamp(_))
                && matches!(spec.scan_schema.field(index).data_type(), DataType::Timestamp(_, None))
        })
    }

    /// Returns the names of the table's columns up to the last captured one.
    pub fn leading_names(&self) -> &[String] {
        &self.column_names[..self.columns.iter().map(|column| column.ordinal + 1).max().unwrap_or(0)]
    }

    /// Checks that the table has a key by which an initial snapshot can resume.
    pub fn check_key(&self) -> Result<()> {
        if !self.key.is_empty() {
            return Ok(());
        }
        Err(Error::new(Code::Unsupported, format!("the initial snapshot of {} requires a primary key", self.name))
            .with_hint(
                "Add a primary key or a NOT NULL unique key in MySQL, or set 'scan.startup.mode' = 'latest-offset'.",
            ))
    }
}

fn physical_columns(spec: &SourceSpec) -> impl Iterator<Item = usize> {
    (0..spec.scan_schema.fields().len()).filter(|index| !spec.metadata.contains_key(index))
}

/// Returns the names of the captured tables in ascending order.
pub async fn list(connection: &mut Connection, filter: &TableFilter) -> Result<Vec<TableName>> {
    let query = "SELECT table_schema, table_name FROM information_schema.tables \
        WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')";
    let mut names = Vec::new();
    for [database, table] in connection.rows(query).await? {
        if filter.has_table(&database, &table) {
            names.push(TableName::new(&database, &table));
        }
    }
    names.sort();
    Ok(names)
}

/// Returns the present order of the tables' columns. An order that is the same before and after a position was taken
/// applies at that position.
pub async fn column_orders(
    connection: &mut Connection,
    names: &[TableName],
    spec: &SourceSpec,
) -> Result<ColumnOrders> {
    let mut schemas = Vec::new();
    for name in names {
        schemas.push(TableSchema::load(connection, name, spec).await?);
    }
    Ok(ColumnOrders::of(&schemas))
}

/// Rejects a system-versioned table, whose binlog events describe its history rows as well as its current ones.
async fn check_unversioned(connection: &mut Connection, table: &TableName) -> Result<()> {
    let query = format!(
        "SELECT 1 FROM information_schema.tables \
         WHERE table_type = 'SYSTEM VERSIONED' AND table_schema = {} AND table_name = {}",
        Dialect::MySql.literal(table.schema.as_deref().unwrap_or_default()),
        Dialect::MySql.literal(&table.name)
    );
    if connection.query(&query).await?.is_empty() {
        return Ok(());
    }
    Err(Error::new(Code::Unsupported, format!("the changes of the system-versioned table {table} cannot be captured"))
        .with_hint("Exclude the table from 'table-name', or set 'scan.startup.mode' = 'snapshot'."))
}

/// Checks that a table's storage engine has consistent snapshots.
pub(super) async fn check_engine(connection: &mut Connection, table: &TableName) -> Result<()> {
    let query = format!(
        "SELECT engine FROM information_schema.tables JOIN information_schema.engines USING (engine) \
         WHERE transactions <> 'YES' AND table_schema = {} AND table_name = {}",
        Dialect::MySql.literal(table.schema.as_deref().unwrap_or_default()),
        Dialect::MySql.literal(&table.name)
    );
    let Some([engine]) = connection.rows(&query).await?.pop() else { return Ok(()) };
    Err(Error::new(Code::Unsupported, format!("the engine of {table}, {engine}, has no consistent snapshots"))
        .with_hint("Convert the table to InnoDB, or set 'scan.startup.mode' = 'latest-offset'."))
}

/// Returns a warning if a foreign key can change a table without binlog events.
pub(super) async fn cascade_warning(connection: &mut Connection, table: &TableName) -> Result<Option<String>> {
    if connection.variable("innodb_native_foreign_keys") == "OFF" {
        return Ok(None);
    }
    // The information schema hides constraints from a user who may only read.
    let [_, definition] = connection.row(&format!("SHOW CREATE TABLE {}", Dialect::MySql.quote_table(table))).await?;
    let cascades =
        |line: &str| line.contains(" FOREIGN KEY ") && (line.contains(" CASCADE") || line.contains(" SET NULL"));
    Ok(definition.lines().any(cascades).then(|| {
        format!("{table} has a cascading foreign key, whose changes this server does not log: the job will miss them")
    }))
}
