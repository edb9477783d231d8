//! Lists, creates, alters and drops the databases and the tables of a catalog.

mod references;
mod replicas;
mod schema;

use serde_json::json;
use weir_connector_kinds::catalog::{CatalogChange, IfExists, TableDefinition};
use weir_connector_kinds::iceberg::{PartitionItem, TableName, property_of};
use weir_types::connector::PARTITIONED_BY;
use weir_types::{Code, Error, Result};

pub use self::replicas::{ReplicaColumn, can_widen};
pub(crate) use self::schema::extended;
use crate::columns::FieldMaker;
use crate::metadata::{Properties, Schema, TableMetadata, Update};
use crate::table::CREATED_KEY;
use crate::{Table, TableHandle, now_ms, unsupported};

const FORMAT_VERSION: &str = "format-version";
/// The properties of a new table, unless its options have others.
const DEFAULTS: [(&str, &str); 5] = [
    (CREATED_KEY, "true"),
    ("write.metadata.delete-after-commit.enabled", "true"),
    ("write.metadata.previous-versions-max", "20"),
    ("write.parquet.compression-codec", "zstd"),
    ("write.target-file-size-bytes", "134217728"),
];

impl TableHandle {
    /// Returns the names of the catalog's databases.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn databases(&self) -> Result<Vec<String>> {
        self.catalog.databases()
    }

    /// Returns the names of the tables in this table's database.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn tables(&self) -> Result<Vec<String>> {
        self.catalog.tables(&self.name.database)
    }

    /// Changes the table or its database.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, `NOT_FOUND` or `INVALID_ARGUMENT` if the change is impossible, or the error of the catalog.
    pub fn apply(&self, change: &CatalogChange) -> Result<()> {
        let database = &self.name.database;
        match change {
            CatalogChange::CreateDatabase(if_exists) => match self.catalog.create_database(database)? {
                false if *if_exists == IfExists::Fail => Err(already_exists(&format!("database {database}"))),
                _ => Ok(()),
            },
            CatalogChange::DropDatabase { if_exists, cascade } => self.drop_database(*if_exists, *cascade),
            CatalogChange::CreateTable(definition, if_exists) => self.create_table(definition, *if_exists),
            CatalogChange::ExpectNoRows => match self.find()?.map(|table| table.may_have_values(None)).transpose()? {
                Some(true) => {
                    Err(Error::new(Code::AlreadyExists, format!("Iceberg table {} already has rows", self.name))
                        .with_hint("Write INSERT INTO or INSERT OVERWRITE, or first DROP the table in `weir sql`."))
                }
                _ => Ok(()),
            },
            CatalogChange::DropTable { if_exists: true } => {
                self.find()?.map_or(Ok(()), |table| self.catalog.drop_table(&table))
            }
            CatalogChange::DropTable { if_exists: false } => self.catalog.drop_table(&self.load()?),
            CatalogChange::RenameTable { database, table } => {
                let to = TableName { database: database.clone(), table: table.clone() };
                match self.catalog.load(&to)? {
                    Some(_) => Err(Error::new(Code::AlreadyExists, format!("Iceberg table {to} already exists"))),
                    None => self.catalog.rename_table(&self.name, &to),
                }
            }
            CatalogChange::AlterTable { old, new, renamed, changed_options } => {
                let plan = |table: &Table| {
                    let mut updates = schema::updates(
                        &table.metadata,
                        schema::altered(&table.metadata, [old, new], renamed.as_ref())?,
                    )?;
                    changed_options
                        .iter()
                        .try_for_each(|key| self.apply_option(&table.metadata, key).map(|it| updates.extend(it)))?;
                    Ok(updates.into())
                };
                self.change(plan).map(drop)
            }
        }
    }

    fn drop_database(&self, if_exists: bool, cascade: bool) -> Result<()> {
        let database = &self.name.database;
        for table in self.tables()? {
            if !cascade {
                return Err(Error::new(
                    Code::FailedPrecondition,
                    format!("database {database} is not empty: it contains {table}"),
                )
                .with_hint("DROP its tables first, or write CASCADE."));
            }
            let handle = Self { name: TableName { database: database.clone(), table }, ..self.clone() };
            handle.apply(&CatalogChange::DropTable { if_exists: true })?;
        }
        match self.catalog.drop_database(database)? || if_exists || cascade {
            true => Ok(()),
            false => Err(Error::not_found(format!("database {database} does not exist")).with_hint("Write IF EXISTS.")),
        }
    }

    fn create_table(&self, definition: &TableDefinition, if_exists: IfExists) -> Result<()> {
        let create = || {
            let mut maker = FieldMaker { last_id: 0, format_version: self.format_version()? };
            let mut fields = definition.columns.iter().map(|column| maker.field(column)).collect::<Result<Vec<_>>>()?;
            fields.iter_mut().for_each(|field| field.required |= definition.primary_key.contains(&field.name));
            let mut schema = Schema { fields, ..Schema::default() };
            schema::set_key(&mut schema, &definition.primary_key)?;
            self.create(schema, Properties::new())
        };
        let existing = match self.find()? {
            None if create()? => return Ok(()),
            None => self.load()?,
            Some(table) => table,
        };
        if if_exists == IfExists::Extend {
            existing.check_key(&definition.primary_key)?;
        }
        match if_exists {
            IfExists::Fail => Err(already_exists(&format!("Iceberg table {}", self.name))),
            IfExists::Extend if existing.is_created_by_weir() => self
                .change(|table| {
                    Ok(schema::updates(&table.metadata, extended(&table.metadata, &definition.columns)?)?.into())
                })
                .map(drop),
            IfExists::Keep | IfExists::Extend => Ok(()),
        }
    }

    fn format_version(&self) -> Result<u8> {
        match self.options.text(FORMAT_VERSION) {
            Some("1") => {
                Err(unsupported("creating a table of format version 1", "Remove 'format-version', or set it to 2."))
            }
            version => Ok(if version == Some("3") { 3 } else { 2 }),
        }
    }

    /// Creates the table with the partitioning and the properties of its options. Returns whether it is new.
    fn create(&self, schema: Schema, mut properties: Properties) -> Result<bool> {
        let format_version = self.format_version()?;
        let given = self.options.options.iter().filter_map(|(key, value)| Some((property_of(key)?, value.as_str())));
        properties.extend(DEFAULTS.into_iter().chain(given).map(|(key, value)| (key.to_owned(), value.to_owned())));
        properties.remove(FORMAT_VERSION);
        let unsorted = [("sort-orders", json!([{"order-id": 0, "fields": []}])), ("default-sort-order-id", json!(0))];
        let mut metadata = TableMetadata {
            format_version,
            table_uuid: uuid::Uuid::new_v4().to_string(),
            location: self.options.text("location").unwrap_or_default().trim_end_matches('/').to_owned(),
            last_updated_ms: now_ms(),
            last_column_id: schema.highest_id(),
            schemas: vec![schema],
            // The specification numbers partition fields from 1000 on.
            last_partition_id: 999,
            properties,
            next_row_id: (format_version >= 3).then_some(0),
            other: unsorted.map(|(key, value)| (key.to_owned(), value)).into(),
            ..TableMetadata::default()
        };
        let spec = schema::partitioning(&metadata, &PartitionItem::all_of(&self.options)?)?;
        metadata.apply(Update::AddSpec { spec }, now_ms());
        self.catalog.create_database(&self.name.database)?;
        self.catalog.create_table(&self.name, metadata)
    }

    /// Returns the updates for an option that `ALTER TABLE` has set or removed.
    fn apply_option(&self, table: &TableMetadata, key: &str) -> Result<Vec<Update>> {
        Ok(match (key, property_of(key), self.options.text(key)) {
            (PARTITIONED_BY, ..) => {
                table.check_writable()?;
                match schema::partitioning(table, &PartitionItem::all_of(&self.options)?)? {
                    spec if table.spec(spec.spec_id).is_ok() => vec![Update::SetDefaultSpec { spec_id: spec.spec_id }],
                    spec => vec![Update::AddSpec { spec }, Update::SetDefaultSpec { spec_id: -1 }],
                }
            }
            (FORMAT_VERSION, _, version) => match version.and_then(|version| version.parse().ok()) {
                Some(format_version) if format_version >= table.format_version => {
                    vec![Update::UpgradeFormatVersion { format_version }]
                }
                _ => return Err(Error::invalid("the format version of an Iceberg table can only be raised")),
            },
            (_, Some(name), Some(value)) => {
                vec![Update::SetProperties { updates: [(name.to_owned(), value.to_owned())].into() }]
            }
            (_, Some(name), None) => vec![Update::RemoveProperties { removals: vec![name.to_owned()] }],
            (_, None, _) => {
                return Err(Error::invalid(format!("option '{key}' is not stored with an Iceberg table")).with_hint(
                    "Give it to one statement, with /*+ OPTIONS('key' = 'value') */ after the table's name.",
                ));
            }
        })
    }
}

fn already_exists(what: &str) -> Error {
    Error::new(Code::AlreadyExists, format!("{what} already exists"))
        .with_hint("DROP it first, or write IF NOT EXISTS.")
}
