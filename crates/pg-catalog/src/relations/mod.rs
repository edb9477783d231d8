//! The rows of the system relations. A relation that has no generator here is empty.

/// Lists the values of some columns. The others are NULL, or zero, false or empty if they are NOT NULL.
macro_rules! row {
    ($($column:ident: $value:expr),* $(,)?) => {
        vec![$((stringify!($column), weir_pg_types::Datum::from($value))),*]
    };
}

mod built_in;
mod cluster;
mod information_schema;
mod tables;

pub(crate) use built_in::UTF8_ENCODING;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use weir_pg_types::time::Timestamp;
use weir_pg_types::{Array, Datum, Error, Result, Scalar, Type};

use crate::objects::{CATALOG_SCHEMA, Relation, RelationKind};
use crate::table::{Rows, scan_rows};
use crate::{Column, RowSource, SystemCatalog, Table, system_relations};

/// The values of a row, by the names of their columns.
type Row = Vec<(&'static str, Datum)>;
/// The name of a relation, and the function that returns the rows that all sessions see in it.
type FixedGenerator = (&'static str, fn() -> Vec<Row>);
/// The name of a relation, and the function that returns the rows that depend on the session.
type Generator = (&'static str, fn(&SystemCatalog) -> Vec<Row>);

const FIXED_GENERATORS: &[FixedGenerator] = &[
    ("pg_aggregate", built_in::aggregates),
    ("pg_am", built_in::access_methods),
    ("pg_attribute", || system_relations::all().iter().flat_map(tables::attributes).collect()),
    ("pg_cast", built_in::casts),
    ("pg_class", || system_relations::all().iter().map(tables::class).collect()),
    ("pg_collation", built_in::collations),
    ("pg_description", cluster::comments),
    ("pg_language", built_in::languages),
    ("pg_opclass", built_in::operator_classes),
    ("pg_operator", built_in::operators),
    ("pg_opfamily", built_in::operator_families),
    ("pg_proc", built_in::functions),
    ("pg_tablespace", built_in::tablespaces),
    ("pg_type", built_in::types),
];

const CATALOG_GENERATORS: &[Generator] = &[
    ("pg_attribute", |catalog| catalog.objects().relations.iter().flat_map(tables::attributes).collect()),
    ("pg_class", |catalog| catalog.objects().relations.iter().map(tables::class).collect()),
    ("pg_constraint", tables::constraints),
    ("pg_database", cluster::databases),
    ("pg_index", tables::indexes),
    ("pg_indexes", tables::index_definitions),
    ("pg_namespace", cluster::schemas),
    ("pg_roles", cluster::roles),
    ("pg_settings", cluster::settings),
    ("pg_stat_activity", cluster::activity),
    ("pg_stat_all_indexes", tables::index_statistics),
    ("pg_stat_all_tables", tables::table_statistics),
    ("pg_stat_database", cluster::database_statistics),
    ("pg_stat_user_indexes", tables::index_statistics),
    ("pg_stat_user_tables", tables::table_statistics),
    ("pg_statio_all_tables", tables::input_statistics),
    ("pg_statio_user_tables", tables::input_statistics),
    ("pg_tables", tables::tables),
    ("pg_timezone_names", |_| built_in::time_zones(Timestamp::now())),
    ("pg_user", cluster::users),
    ("pg_views", tables::views),
];

/// The system columns of a catalog table. Each row has the same values in them.
const SYSTEM_COLUMNS: [(&str, Scalar); 2] = [("tableoid", Scalar::Oid), ("xmin", Scalar::Xid)];
/// The id of the transaction that precedes all others.
const FROZEN_TRANSACTION: u32 = 2;

/// A system relation as one statement sees it. Its rows are computed when they are first read.
pub(crate) struct SystemTable {
    catalog: Arc<SystemCatalog>,
    relation: &'static Relation,
    columns: Vec<Column>,
    parts: OnceLock<Result<Vec<Rows>>>,
}

impl SystemTable {
    pub(crate) fn new(catalog: Arc<SystemCatalog>, relation: &'static Relation) -> Self {
        let mut columns = relation.columns().to_vec();
        if relation.kind == RelationKind::Table {
            columns.extend(SYSTEM_COLUMNS.map(|(name, scalar)| Column::new(name, scalar.into())));
        }
        Self { catalog, relation, columns, parts: OnceLock::new() }
    }

    fn parts(&self) -> &Result<Vec<Rows>> {
        self.parts.get_or_init(|| {
            let is_catalog = self.relation.schema() == CATALOG_SCHEMA;
            let generators = if is_catalog { CATALOG_GENERATORS } else { information_schema::GENERATORS };
            let generator = generators.iter().find(|(name, _)| *name == self.name());
            let own = generator.map(|(_, generate)| self.complete(generate(&self.catalog)));
            self.fixed_rows().into_iter().chain(own).collect()
        })
    }

    fn fixed_rows(&self) -> Option<Result<Rows>> {
        static CACHE: Mutex<BTreeMap<&str, Result<Rows>>> = Mutex::new(BTreeMap::new());
        let (name, generate) = FIXED_GENERATORS.iter().find(|(name, _)| *name == self.name())?;
        let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        Some(cache.entry(name).or_insert_with(|| self.complete(generate())).clone())
    }

    /// Puts the values of each row in the order of the columns, and adds the missing ones.
    fn complete(&self, rows: Vec<Row>) -> Result<Rows> {
        let mut defaults: Vec<Datum> = self.relation.columns().iter().map(default_value).collect();
        if self.relation.kind == RelationKind::Table {
            defaults.extend([self.relation.oid.into(), FROZEN_TRANSACTION.into()]);
        }
        let complete_row = |row: Row| {
            let mut values = defaults.clone();
            let mut position = 0;
            for (name, value) in row {
                // The values are mostly in the order of the columns, so the search continues from the previous one.
                let mut candidates = (position..values.len()).chain(0..position);
                position = candidates
                    .find(|candidate| &*self.columns[*candidate].name == name)
                    .ok_or_else(|| Error::internal(format!("{} has no column {name}", self.name())))?;
                values[position] = value;
            }
            Ok(values)
        };
        rows.into_iter().map(complete_row).collect()
    }
}

impl Table for SystemTable {
    fn name(&self) -> &str {
        self.relation.name()
    }

    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn visible_column_count(&self) -> usize {
        self.relation.columns().len()
    }

    fn primary_key(&self) -> &[usize] {
        let has_oid = self.relation.kind == RelationKind::Table && &*self.columns[0].name == "oid";
        if has_oid { &[0] } else { &[] }
    }

    fn row_estimate(&self) -> u64 {
        self.parts().iter().flatten().map(|part| part.len() as u64).sum()
    }

    fn scan(self: Arc<Self>, columns: &[usize]) -> Result<Box<dyn RowSource>> {
        Ok(scan_rows(self.parts().clone()?, columns))
    }
}

fn default_value(column: &Column) -> Datum {
    match &column.data_type {
        _ if column.is_nullable => Datum::Null,
        Type::Scalar(Scalar::Bool) => false.into(),
        Type::Scalar(Scalar::Float4) => Datum::Float(0.0),
        Type::Scalar(Scalar::Char | Scalar::Name | Scalar::Text) => "".into(),
        _ => Datum::Int(0),
    }
}

/// Returns an `int2vector` or an `oidvector`.
fn vector(elements: impl Iterator<Item = u32>) -> Datum {
    Array::starting_at(0, elements.map(Datum::from).collect()).into()
}

/// Returns a count as a value of any integer type.
fn count(count: usize) -> i64 {
    count as i64
}
