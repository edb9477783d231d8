//! Gives a table the columns of a table in another database. Every call can be repeated.

use weir_types::Result;

use super::schema;
use crate::commit::snapshot::NewSnapshot;
use crate::metadata::{Field, Properties, Schema, SnapshotRef, Type, Update};
use crate::table::Change;
use crate::{Table, TableHandle, columns};

/// A column of a replicated table.
#[derive(Clone, Debug)]
pub struct ReplicaColumn {
    /// The name.
    pub name: String,
    /// Iceberg's name of a primitive type, or `list<NAME>`.
    pub type_name: String,
    /// Whether it is in the key.
    pub is_key: bool,
    /// Whether a column of this name that has another type is renamed, so that this one can be added.
    pub displaces: bool,
}

fn parse_type(name: &str) -> Type {
    match name.strip_prefix("list<").and_then(|rest| rest.strip_suffix('>')) {
        Some(element) => Type::List(Box::new(Field::new(0, "element", false, parse_type(element)))),
        None => Type::primitive(name),
    }
}

/// Returns whether a column with the [type](ReplicaColumn::type_name) `from` can be altered to have the type `to`.
pub fn can_widen(from: &str, to: &str) -> bool {
    from == to || columns::can_widen(&parse_type(from), &parse_type(to))
}

/// Returns `schema` with the replicated columns.
fn with_columns(mut schema: Schema, mut last_id: i32, replicated: &[ReplicaColumn]) -> Schema {
    let wanted = Vec::from_iter(replicated.iter().map(|it| Field::new(0, &it.name, false, parse_type(&it.type_name))));
    for (column, new) in replicated.iter().zip(&wanted).filter(|(column, _)| column.displaces) {
        let mut names = (1..).map(|number| {
            format!("{}_old{}", column.name, if number == 1 { String::new() } else { number.to_string() })
        });
        let free_name =
            names.find(|name| schema.column(name).is_none() && wanted.iter().all(|field| field.name != *name));
        let conflicts = |field: &&mut Field| {
            field.name == new.name
                && !columns::fits(&new.of, &field.of, columns::Access::Write)
                && !columns::can_widen(&field.of, &new.of)
        };
        if let Some((field, name)) = schema.fields.iter_mut().find(conflicts).zip(free_name) {
            field.name = name;
        }
    }
    schema::extend(&mut schema.fields, &wanted, &mut last_id);
    schema
}

/// Makes the key's columns the only required ones, which is valid for a table without rows.
fn with_key(mut schema: Schema, replicated: &[ReplicaColumn]) -> Schema {
    let key = Vec::from_iter(replicated.iter().filter(|column| column.is_key).map(|column| column.name.clone()));
    schema.fields.iter_mut().for_each(|field| field.required = key.contains(&field.name));
    // The sink replaces rows by a key that Iceberg would not accept as an identifier, too.
    if schema::set_key(&mut schema, &key).is_err() {
        schema.identifier_field_ids.clear();
    }
    schema
}

impl TableHandle {
    /// Creates the table with one further property, unless it exists.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn create_replica(&self, columns: &[ReplicaColumn], (key, value): (&str, &str)) -> Result<()> {
        let schema = with_key(with_columns(Schema::default(), 0, columns), columns);
        self.create(schema, [(key.to_owned(), value.to_owned())].into()).map(drop)
    }

    /// Adds and widens columns.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn extend_replica(&self, columns: &[ReplicaColumn]) -> Result<()> {
        self.alter_schema(|table| with_columns(table.metadata.schema().clone(), table.metadata.last_column_id, columns))
    }

    /// Removes all rows, and gives the table these columns and their key. With `keeps_rows`, a tag retains the old ones.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn reset_replica(&self, columns: &[ReplicaColumn], keeps_rows: bool) -> Result<()> {
        self.change(|table| {
            let metadata = &table.metadata;
            let schema = with_key(with_columns(metadata.schema().clone(), metadata.last_column_id, columns), columns);
            let mut change = Change::default();
            let head = metadata.base(self.branch());
            let files = table.files(head)?;
            if let Some(head) = head.filter(|_| !files.data.is_empty()) {
                let ref_name = format!("weir-replaced-{}", head.sequence_number);
                change.updates.extend(
                    keeps_rows.then(|| Update::SetSnapshotRef { ref_name, target: SnapshotRef::tag(head.snapshot_id) }),
                );
                let removed = [files.data, files.deletes].concat();
                NewSnapshot {
                    branch: self.branch(),
                    operation: "delete",
                    added: Vec::new(),
                    removed,
                    summary: Properties::new(),
                }
                .write(table, &mut change)?;
            }
            change.updates.extend(schema::updates(metadata, schema)?);
            Ok(change)
        })
        .map(drop)
    }

    /// Lets a column be NULL, unless it identifies the rows.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn make_optional(&self, column: &str) -> Result<()> {
        self.alter_schema(|table| {
            let mut schema = table.metadata.schema().clone();
            let key = &schema.identifier_field_ids;
            schema
                .fields
                .iter_mut()
                .filter(|it| it.name == column && !key.contains(&it.id))
                .for_each(|it| it.required = false);
            schema
        })
    }

    /// Drops a column.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the table is partitioned by it, or the error of the catalog.
    pub fn drop_column(&self, column: &str) -> Result<()> {
        self.alter_schema(|table| {
            let mut schema = table.metadata.schema().clone();
            schema.fields.retain(|field| field.name != column || schema.identifier_field_ids.contains(&field.id));
            schema
        })
    }

    /// Removes a property.
    ///
    /// # Errors
    /// The error of the catalog.
    pub fn remove_property(&self, key: &str) -> Result<()> {
        self.change(|_| Ok(vec![Update::RemoveProperties { removals: vec![key.to_owned()] }].into())).map(drop)
    }

    fn alter_schema(&self, new: impl Fn(&Table) -> Schema) -> Result<()> {
        self.change(|table| Ok(schema::updates(&table.metadata, new(table))?.into())).map(drop)
    }
}

impl Table {
    /// Returns the id of a column.
    pub fn column_id(&self, name: &str) -> Option<i32> {
        self.metadata.schema().column(name).map(|field| field.id)
    }

    /// Returns whether the table has a data file that may have a value in a column, or with `None` any data file.
    ///
    /// # Errors
    /// The error of the storage.
    pub fn may_have_values(&self, column: Option<&str>) -> Result<bool> {
        let files = self.files(self.metadata.base(self.handle.branch()))?.data;
        let Some(name) = column else { return Ok(!files.is_empty()) };
        let Some(field) = self.metadata.schema().column(name) else { return Ok(false) };
        // A file can have a column only if the schema of some snapshot has had it.
        let schema_ids = self.metadata.snapshots.iter().map(|snapshot| snapshot.schema_id);
        let had_column = |id: Option<i32>| {
            self.metadata
                .schemas
                .iter()
                .any(|it| id.is_none_or(|id| id == it.schema_id) && it.field(field.id).is_some())
        };
        Ok(!files.is_empty() && schema_ids.into_iter().any(had_column))
    }
}
