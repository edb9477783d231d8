//! The schemas, roles, relations and constraints that a session sees.

use std::collections::{BTreeMap, HashMap};

use weir_pg_types::strings::quote_identifier;

use crate::{Column, IndexColumn, IndexDescription, Session, TableDescription, oids, system_relations};

pub(crate) const CATALOG_SCHEMA: &str = "pg_catalog";
pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";
pub(crate) const DEFAULT_SCHEMA: &str = "public";
/// The only comment. `pg_dump` would write a statement that removes it if it were missing.
pub(crate) const DEFAULT_SCHEMA_COMMENT: &str = "standard public schema";
/// The owner of the built-in objects.
pub(crate) const SYSTEM_ROLE: &str = "weir";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelationKind {
    Table,
    View,
    /// An index of the table with this id. Its description has the columns of the index.
    Index(u32),
}

/// An entry of `pg_class`.
pub(crate) struct Relation {
    pub(crate) oid: u32,
    pub(crate) kind: RelationKind,
    pub(crate) description: TableDescription,
    /// For an index: the places of its columns in the table, and their orders.
    pub(crate) index_columns: Vec<IndexColumn>,
}

impl Relation {
    pub(crate) fn schema(&self) -> &str {
        &self.description.schema
    }

    pub(crate) fn name(&self) -> &str {
        &self.description.name
    }

    pub(crate) fn full_name(&self) -> (&str, &str) {
        (self.schema(), self.name())
    }

    /// Returns the name with its schema, as SQL writes it.
    pub(crate) fn qualified_name(&self) -> String {
        format!("{}.{}", quote_identifier(self.schema()), quote_identifier(self.name()))
    }

    pub(crate) fn owner(&self) -> &str {
        &self.description.owner
    }

    pub(crate) fn columns(&self) -> &[Column] {
        &self.description.columns
    }

    /// Returns the names of all columns, as SQL lists them.
    pub(crate) fn column_list(&self) -> String {
        self.columns().iter().map(|column| quote_identifier(&column.name)).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn has_index(&self) -> bool {
        let TableDescription { primary_key, indexes, .. } = &self.description;
        self.kind == RelationKind::Table && !(primary_key.is_empty() && indexes.is_empty())
    }

    /// Returns whether this is the index of a primary key.
    pub(crate) fn is_primary_index(&self) -> bool {
        matches!(self.kind, RelationKind::Index(_)) && !self.description.primary_key.is_empty()
    }

    /// Returns the defining query in the form of `pg_get_viewdef`, whose semicolon `pg_dump` requires.
    pub(crate) fn query(&self) -> Option<String> {
        Some(format!(" {};", self.description.definition.as_ref()?.trim().trim_end_matches(';')))
    }

    fn primary_key_index(&self) -> Option<Self> {
        let TableDescription { schema, name, primary_key, .. } = &self.description;
        let columns = primary_key.iter().copied().map(IndexColumn::ascending).collect();
        // The table is stored in this order, so the index takes no space.
        let mut index = self.index(&IndexDescription { name: format!("{name}_pkey"), columns, size_bytes: Some(0) });
        index.oid = oids::index_oid(schema, name);
        index.description.primary_key.clone_from(primary_key);
        (!primary_key.is_empty()).then_some(index)
    }

    fn index(&self, index: &IndexDescription) -> Self {
        let table = &self.description;
        let description = TableDescription {
            schema: table.schema.clone(),
            name: index.name.clone(),
            owner: table.owner.clone(),
            columns: index.columns.iter().map(|column| table.columns[column.position].clone()).collect(),
            row_estimate: table.row_estimate,
            size_bytes: index.size_bytes,
            ..TableDescription::default()
        };
        let oid = oids::secondary_index_oid(&table.schema, &table.name, &index.name);
        Self { oid, kind: RelationKind::Index(self.oid), description, index_columns: index.columns.clone() }
    }
}

/// An entry of `pg_constraint`.
pub(crate) struct Constraint {
    pub(crate) name: String,
    pub(crate) schema_oid: u32,
    pub(crate) table_oid: u32,
    /// The index of a primary key. Any other constraint is a not-null constraint.
    pub(crate) index_oid: Option<u32>,
    /// The positions of the columns in the table.
    pub(crate) columns: Vec<usize>,
    pub(crate) definition: String,
}

/// The objects of a session. The maps have ids as keys.
pub(crate) struct Objects {
    pub(crate) schemas: BTreeMap<u32, String>,
    pub(crate) roles: BTreeMap<u32, String>,
    /// The tables and views of Weir, each followed by its indexes.
    pub(crate) relations: Vec<Relation>,
    positions: HashMap<u32, usize>,
    pub(crate) constraints: BTreeMap<u32, Constraint>,
}

impl Objects {
    pub(crate) fn of(session: &dyn Session) -> Self {
        let tables = session.tables();
        let schemas = [CATALOG_SCHEMA, INFORMATION_SCHEMA, DEFAULT_SCHEMA].map(str::to_owned).into_iter();
        let schemas = schemas.chain(session.schemas()).chain(tables.iter().map(|table| table.schema.clone()));
        let roles = [SYSTEM_ROLE, session.user()].into_iter().chain(tables.iter().map(|table| table.owner.as_str()));
        let mut objects = Self {
            schemas: schemas.map(|name| (oids::schema_oid(&name), name)).collect(),
            roles: roles.map(|name| (oids::role_oid(name), name.to_owned())).collect(),
            relations: Vec::new(),
            positions: HashMap::new(),
            constraints: BTreeMap::new(),
        };
        for description in tables {
            objects.add_table(description);
        }
        objects.positions = objects.relations.iter().map(|relation| relation.oid).zip(0..).collect();
        objects
    }

    fn add_table(&mut self, description: TableDescription) {
        let oid = oids::table_oid(&description.schema, &description.name);
        let kind = if description.is_view { RelationKind::View } else { RelationKind::Table };
        let table = Relation { oid, kind, description, index_columns: Vec::new() };
        let index = table.primary_key_index();
        let secondary: Vec<_> = table.description.indexes.iter().map(|index| table.index(index)).collect();
        if kind == RelationKind::Table {
            self.add_constraints(&table, index.as_ref());
        }
        self.relations.push(table);
        self.relations.extend(index.into_iter().chain(secondary));
    }

    fn add_constraints(&mut self, table: &Relation, index: Option<&Relation>) {
        let (schema, name) = table.full_name();
        let schema_oid = oids::schema_oid(schema);
        if let Some(index) = index {
            let constraint = Constraint {
                name: index.name().to_owned(),
                schema_oid,
                table_oid: table.oid,
                index_oid: Some(index.oid),
                columns: table.description.primary_key.clone(),
                definition: format!("PRIMARY KEY ({})", index.column_list()),
            };
            self.constraints.insert(oids::primary_key_oid(schema, name), constraint);
        }
        for (position, column) in table.columns().iter().enumerate().filter(|(_, column)| !column.is_nullable) {
            let constraint = Constraint {
                name: format!("{name}_{}_not_null", column.name),
                schema_oid,
                table_oid: table.oid,
                index_oid: None,
                columns: vec![position],
                definition: format!("NOT NULL {}", quote_identifier(&column.name)),
            };
            self.constraints.insert(oids::not_null_oid(schema, name, &column.name), constraint);
        }
    }

    /// Returns the tables and views of Weir.
    pub(crate) fn tables_and_views(&self) -> impl Iterator<Item = &Relation> {
        self.relations.iter().filter(|relation| !matches!(relation.kind, RelationKind::Index(_)))
    }

    pub(crate) fn of_kind(&self, kind: RelationKind) -> impl Iterator<Item = &Relation> {
        self.relations.iter().filter(move |relation| relation.kind == kind)
    }

    /// Returns each index, after its table.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = (&Relation, &Relation)> {
        self.relations.iter().filter_map(|index| Some((self.indexed_table(index)?, index)))
    }

    /// Returns each table that has a primary key, with the index of that key.
    pub(crate) fn primary_keys(&self) -> impl Iterator<Item = (&Relation, &Relation)> {
        self.indexes().filter(|(_, index)| index.is_primary_index())
    }

    pub(crate) fn indexed_table(&self, index: &Relation) -> Option<&Relation> {
        if let RelationKind::Index(table) = index.kind { self.relation(table) } else { None }
    }

    pub(crate) fn relation(&self, oid: u32) -> Option<&Relation> {
        if oid < oids::FIRST_USER_OID {
            return system_relations::all().iter().find(|relation| relation.oid == oid);
        }
        self.positions.get(&oid).map(|position| &self.relations[*position])
    }

    pub(crate) fn relation_named(&self, schema: &str, name: &str) -> Option<&Relation> {
        system_relations::named(schema, name)
            .or_else(|| self.relation(oids::table_oid(schema, name)))
            .or_else(|| self.indexes().map(|(_, index)| index).find(|index| index.full_name() == (schema, name)))
            .filter(|relation| relation.full_name() == (schema, name))
    }

    pub(crate) fn has_schema(&self, name: &str) -> bool {
        self.schemas.get(&oids::schema_oid(name)).is_some_and(|found| found == name)
    }
}

/// Returns the statement that would create an index on the table with the SQL name `table`.
pub(crate) fn index_definition(index: &Relation, table: &str) -> String {
    let describe = |(column, order): (&Column, &IndexColumn)| {
        let suffix = match (order.is_descending, order.has_nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        format!("{}{suffix}", quote_identifier(&column.name))
    };
    let columns: Vec<String> = index.columns().iter().zip(&index.index_columns).map(describe).collect();
    let unique = if index.is_primary_index() { "UNIQUE " } else { "" };
    format!("CREATE {unique}INDEX {} ON {table} USING btree ({})", quote_identifier(index.name()), columns.join(", "))
}
