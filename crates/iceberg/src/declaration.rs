//! Compares the columns that a job declares with those of a table, and describes a table to the planner.

use arrow::datatypes::{Field as ArrowField, Schema as ArrowSchema};
use weir_connector_kinds::file_schema::FileSchema;
use weir_connector_kinds::iceberg::{PartitionItem, Transform, option_of};
use weir_types::connector::PARTITIONED_BY;
use weir_types::connector::settings::{OVERWRITE, SCHEMA_VERSION};
use weir_types::{Error, Result};

use crate::columns::{Access, FieldMaker, fits, sql_type};
use crate::metadata::{Field, NAME_MAPPING, Schema, TableMetadata};
use crate::{Table, unsupported};

impl Table {
    /// Returns the definition with which a script can use the table.
    pub fn describe(&self) -> FileSchema {
        let metadata = &self.metadata;
        let schema = metadata.schema();
        let (known, others): (Vec<_>, Vec<_>) = schema.fields.iter().partition(|field| field.of.is_supported());
        let column_of = |id: &i32| known.iter().find(|field| field.id == *id).map(|field| field.name.clone());
        let is_shown = |key: &str| !key.starts_with("weir.") && key != NAME_MAPPING;
        let properties = metadata.properties.iter().filter(|(key, _)| is_shown(key));
        let partitioning = Vec::from_iter(partition_items(metadata).iter().map(ToString::to_string)).join(", ");
        let own = [("format-version", metadata.format_version.to_string()), (PARTITIONED_BY, partitioning)];
        FileSchema {
            columns: known.iter().map(|field| (field.name.clone(), sql_type(field))).collect(),
            primary_key: schema.identifier_field_ids.iter().map(column_of).collect::<Option<_>>().unwrap_or_default(),
            options: properties
                .map(|(key, value)| (option_of(key, value), value.clone()))
                .chain(
                    own.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value)),
                )
                .collect(),
            warnings: others
                .iter()
                .map(|it| format!("column {} is omitted, because it has the type {}", it.name, it.of))
                .collect(),
            ..FileSchema::default()
        }
    }

    /// Identifies the current columns. A job that has this as its [`SCHEMA_VERSION`] keeps using them under their present names.
    pub fn schema_version(&self) -> String {
        self.version_of(self.metadata.schema())
    }

    fn version_of(&self, schema: &Schema) -> String {
        format!("{} {}", self.uuid(), schema.schema_id)
    }

    /// Returns the schema to which the job's names of columns refer.
    pub(crate) fn bound_schema(&self) -> &Schema {
        let version = self.handle.options.text_setting(&SCHEMA_VERSION);
        let bound = version.and_then(|version| self.metadata.schemas.iter().find(|it| self.version_of(it) == version));
        bound.unwrap_or(self.metadata.schema())
    }

    /// Returns the columns that a scan with the `declared` ones reads. With `allows_wider`, a column may have been widened
    /// since it was declared.
    pub(crate) fn read_fields(&self, declared: &ArrowSchema, allows_wider: bool) -> Result<Vec<Field>> {
        let field = |column: &ArrowField| match self.column_for(self.bound_schema(), column, Access::Read) {
            Err(_) if allows_wider => self.column_for(self.bound_schema(), column, Access::Write),
            found => found,
        };
        declared.fields().iter().map(|column| field(column).cloned()).collect()
    }

    /// Checks that a scan can have the `declared` columns.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, which names a column.
    pub fn check_readable(&self, declared: &ArrowSchema) -> Result<()> {
        self.read_fields(declared, false).map(drop)
    }

    /// Checks that a job declares the table's own key, if it has one. Another key would keep or replace the wrong rows.
    pub(crate) fn check_key(&self, declared: &[String]) -> Result<()> {
        let stored = self.describe().primary_key;
        if stored.is_empty() || (stored.len() == declared.len() && stored.iter().all(|name| declared.contains(name))) {
            return Ok(());
        }
        let message = format!("Iceberg table {} has the PRIMARY KEY ({})", self.handle.name, stored.join(", "));
        Err(Error::invalid(message).with_hint("Declare this key, or first change it with ALTER TABLE in `weir sql`."))
    }

    /// Checks that rows with the `declared` columns can be written.
    pub(crate) fn check_writable(&self, declared: &ArrowSchema) -> Result<()> {
        self.check_writable_with(self.bound_schema(), declared)
    }

    /// Checks a sink before its job is submitted, which may still add columns. It may return a warning.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` or `UNSUPPORTED` if the table cannot be written.
    pub fn check_sink(&self, declared: &ArrowSchema) -> Result<Option<String>> {
        let may_grow = self.is_created_by_weir() && self.bound_schema() == self.metadata.schema();
        let extended = may_grow.then(|| crate::ddl::extended(&self.metadata, declared.fields())).transpose()?;
        self.check_writable_with(extended.as_ref().unwrap_or(self.bound_schema()), declared)?;
        let spec = self.metadata.spec(self.metadata.default_spec_id)?;
        let manifests = self.manifests(self.metadata.base(self.handle.branch()))?;
        let is_outdated =
            |it: &crate::manifest::Manifest| it.spec_id != spec.spec_id && it.live().is_none_or(|(files, _)| files > 0);
        if self.handle.options.has(&OVERWRITE) && !spec.is_unpartitioned() && manifests.iter().any(is_outdated) {
            let hint = "Rewrite the files of the earlier partitioning, or write a new table.";
            return Err(unsupported("INSERT OVERWRITE after a change of the table's partitioning", hint));
        }
        if let Some(format) = self.property("write.format.default").filter(|it| !it.eq_ignore_ascii_case("parquet")) {
            return Ok(Some(format!("the table's default format is {format}, but Weir writes Parquet files")));
        }
        let declared_items = PartitionItem::all_of(&self.handle.options)?;
        Ok((!declared_items.is_empty() && declared_items != partition_items(&self.metadata))
            .then(|| "the table exists with other partitions, which stay; ALTER TABLE … SET ('partitioned-by' = …) changes them".to_owned()))
    }

    fn check_writable_with(&self, schema: &Schema, declared: &ArrowSchema) -> Result<()> {
        self.metadata.check_writable()?;
        if self.metadata.refs.get(self.handle.branch()).is_some_and(|named| named.kind == crate::metadata::RefKind::Tag)
        {
            return Err(Error::invalid(format!("{} is a tag, which cannot be written", self.handle.branch())));
        }
        if let Some(field) = schema.fields.iter().find(|field| !field.of.is_supported()) {
            let what = format!("writing a table whose column {} has the type {}", field.name, field.of);
            return Err(unsupported(what, "Write to another table."));
        }
        declared.fields().iter().try_for_each(|column| self.column_for(schema, column, Access::Write).map(drop))?;
        let is_written =
            |it: &Field| schema.field(it.id).is_some_and(|own| declared.field_with_name(&own.name).is_ok());
        let is_missing = |it: &&Field| it.required && it.write_default.is_none() && !is_written(it);
        self.metadata.schema().fields.iter().find(is_missing).map_or(Ok(()), |field| {
            Err(Error::invalid(format!("Iceberg table {} requires column {}", self.handle.name, field.name))
                .with_hint(format!("Declare it as {}.", sql_type(field))))
        })
    }

    fn column_for<'s>(&self, schema: &'s Schema, declared: &ArrowField, access: Access) -> Result<&'s Field> {
        let table = &self.handle.name;
        let name = declared.name();
        let stored = schema.column(name).ok_or_else(|| {
            let names = Vec::from_iter(schema.fields.iter().map(|field| field.name.as_str())).join(", ");
            Error::invalid(format!("Iceberg table {table} has no column {name}"))
                .with_detail(format!("Its columns are {names}."))
                .with_hint("Names are case-sensitive. ALTER TABLE … ADD adds a column.")
        })?;
        let own = FieldMaker { last_id: 0, format_version: self.metadata.format_version }.field(declared)?;
        if fits(&own.of, &stored.of, access) {
            return Ok(stored);
        }
        Err(Error::invalid(format!(
            "column {name} of Iceberg table {table} has the type {}, not {}",
            stored.of, own.of
        ))
        .with_hint(format!("Declare it as {}.", sql_type(stored))))
    }
}

/// Returns the current partitioning, without the fields that have been removed.
pub(crate) fn partition_items(table: &TableMetadata) -> Vec<PartitionItem> {
    let fields = table.spec(table.default_spec_id).into_iter().flat_map(|spec| &spec.fields);
    let item = |field: &crate::metadata::PartitionField| {
        let path = table.schema().path_of(field.source_id)?;
        let column = Vec::from_iter(path.iter().map(|part| part.name.as_str())).join(".");
        Some(PartitionItem { transform: field.transform().filter(|it| *it != Transform::Void)?, column })
    };
    fields.filter_map(item).collect()
}
