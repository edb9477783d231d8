//! Tests the properties that all relations share. The tests of `weir-pg-sql` compare their rows with PostgreSQL's.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_pg_types::{Context, Datum, ObjectNames, Result, Scalar, SqlState, Type, io, registry};

use crate::{Column, Session, SystemCatalog, TableDescription, functions, oids, system_relations, table_oid};

/// A session whose search path is `sales, public`.
#[derive(Default)]
struct Shop {
    descriptions: AtomicUsize,
}

impl Session for Shop {
    fn database(&self) -> &str {
        "shop"
    }

    fn user(&self) -> &str {
        "ada"
    }

    fn backend_pid(&self) -> i32 {
        7
    }

    fn search_path(&self) -> Vec<String> {
        vec!["sales".to_owned(), "public".to_owned()]
    }

    fn tables(&self) -> Vec<TableDescription> {
        self.descriptions.fetch_add(1, Ordering::Relaxed);
        let table = |(schema, name): (&str, &str)| TableDescription {
            schema: schema.to_owned(),
            name: name.to_owned(),
            owner: "bo".to_owned(),
            columns: vec![
                Column { is_nullable: false, ..Column::new("id", Type::INT8) },
                Column::new("tags", Type::array(Type::TEXT)),
            ],
            primary_key: vec![0],
            indexes: Vec::new(),
            row_estimate: Some(3),
            size_bytes: Some(100),
            definition: Some("SELECT 1".to_owned()),
            is_view: name == "recent",
        };
        [("public", "orders"), ("sales", "orders"), ("public", "a \"B\".c"), ("other", "recent")].map(table).into()
    }

    fn settings(&self) -> Vec<(String, String)> {
        vec![("timezone".to_owned(), "UTC".to_owned())]
    }

    fn setting(&self, _name: &str) -> Option<String> {
        None
    }

    fn set_config(&self, name: &str, _value: Option<&str>, _is_local: bool) -> Result<String> {
        panic!("{name} has been set")
    }
}

fn values(catalog: &Arc<SystemCatalog>, schema: &str, name: &str, column: usize) -> Vec<Datum> {
    let mut source = catalog.table(Some(schema), name).unwrap().scan(&[column]).unwrap();
    let mut values = Vec::new();
    while source.next_batch(&mut values).unwrap().is_some() {}
    values
}

#[test]
fn every_value_has_the_type_of_its_column() {
    let catalog = SystemCatalog::new(Arc::new(Shop::default()));
    let context = Context::default();
    for relation in system_relations::all() {
        let (schema, name) = relation.full_name();
        for (position, column) in relation.columns().iter().enumerate() {
            for value in values(&catalog, schema, name, position).into_iter().collect::<BTreeSet<_>>() {
                if value.is_null() {
                    assert!(column.is_nullable, "{name}.{}", column.name);
                } else {
                    let text = io::to_text(&value, &column.data_type, &context);
                    assert_eq!(
                        io::input(&text, &column.data_type, &context).ok(),
                        Some(value),
                        "{name}.{}",
                        column.name
                    );
                }
            }
        }
    }
}

#[test]
fn ids_are_unique_and_those_of_built_in_objects_are_low() {
    let catalog = SystemCatalog::new(Arc::new(Shop::default()));
    for relation in system_relations::all().iter().filter(|relation| &*relation.columns()[0].name == "oid") {
        let ids = values(&catalog, relation.schema(), relation.name(), 0);
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "{}", relation.name());
        if ["pg_cast", "pg_operator", "pg_proc", "pg_type"].contains(&relation.name()) {
            assert!(ids.iter().all(|id| *id < oids::FIRST_USER_OID.into()), "{}", relation.name());
        }
    }
}

#[test]
fn tables_are_described_once_and_only_on_demand() {
    let session = Arc::new(Shop::default());
    let catalog = SystemCatalog::new(Arc::clone(&session) as _);
    assert!(catalog.table(None, "orders").is_none());
    assert_eq!(catalog.functions("pg_table_is_visible").len(), 1);
    assert!(!values(&catalog, "pg_catalog", "pg_type", 0).is_empty());
    assert_eq!(session.descriptions.load(Ordering::Relaxed), 0);
    assert_eq!(values(&catalog, "pg_catalog", "pg_tables", 0).len(), 3);
    assert_eq!(values(&catalog, "pg_catalog", "pg_views", 3), [" SELECT 1;".into()]);
    assert_eq!(session.descriptions.load(Ordering::Relaxed), 1);
}

#[test]
fn names_of_relations_follow_the_search_path() {
    let catalog = SystemCatalog::new(Arc::new(Shop::default()));
    for (schema, table, name) in [
        ("sales", "orders", "orders"),
        ("public", "orders", "public.orders"),
        ("public", "a \"B\".c", "\"a \"\"B\"\".c\""),
        ("other", "recent", "other.recent"),
    ] {
        assert_eq!(catalog.oid(Scalar::RegClass, name).ok(), Some(table_oid(schema, table)), "{name}");
        assert_eq!(catalog.name(Scalar::RegClass, table_oid(schema, table)).as_deref(), Some(name));
    }
    assert_eq!(catalog.oid(Scalar::RegClass, "recent").unwrap_err().state(), SqlState::UNDEFINED_TABLE);
}

#[test]
fn no_function_is_also_in_the_registry() {
    for function in functions::signatures() {
        assert_eq!(registry().overloads(&function.name), []);
    }
}
