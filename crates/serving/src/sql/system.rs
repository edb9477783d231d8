//! The part of `pg_catalog` and `information_schema` that clients read in order to list tables and their columns.
//!
//! A namespace is a database, a database of Weir is a schema, and a materialized table is an ordinary table, because
//! many tools omit materialized views. Object ids are hashes of names, so all servers agree on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::json::ReaderBuilder;
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::scope::{DEFAULT_SCHEMA, Scope, schema_and_name};
use crate::error::StatementResult;
use crate::replica::Namespace;
use crate::types::{PgType, SCALARS, modifier};

const CATALOG_SCHEMA: &str = "pg_catalog";
const INFORMATION_SCHEMA: &str = "information_schema";
/// The lowest id of an object that is not built in.
const FIRST_USER_OID: i64 = 16_384;
const HEAP_OID: i64 = 2;
const BTREE_OID: i64 = 403;
const UTF8_ENCODING: i64 = 6;

/// A system table.
#[derive(Debug)]
pub(super) struct SystemTable {
    name: &'static str,
    /// The columns as `name:type`. The types are `i` for integers, `b` for Booleans, `l` for lists of integers and `a`
    /// for lists of strings, and a column without a type is a string. Integers and Booleans default to 0 and false.
    columns: &'static str,
    /// Returns the rows, or is `None` if there never are any.
    rows: Option<fn(&SystemCatalog) -> Vec<Value>>,
}

const fn filled(name: &'static str, rows: fn(&SystemCatalog) -> Vec<Value>, columns: &'static str) -> SystemTable {
    SystemTable { name, columns, rows: Some(rows) }
}

const fn empty(name: &'static str, columns: &'static str) -> SystemTable {
    SystemTable { name, columns, rows: None }
}

static CATALOG_TABLES: &[SystemTable] = &[
    filled("pg_namespace", SystemCatalog::schemas, "oid:i nspname nspowner:i nspacl:a"),
    filled(
        "pg_class",
        SystemCatalog::classes,
        "oid:i relname relnamespace:i reltype:i reloftype:i relowner:i relam:i relfilenode:i reltablespace:i relpages:i \
         reltuples:i reltoastrelid:i relhasindex:b relisshared:b relpersistence relkind relnatts:i relchecks:i relhasrules:b \
         relhastriggers:b relhassubclass:b relrowsecurity:b relforcerowsecurity:b relispopulated:b relreplident \
         relispartition:b relacl:a reloptions:a relpartbound",
    ),
    filled(
        "pg_attribute",
        SystemCatalog::columns,
        "attrelid:i attname atttypid:i attstattarget:i attlen:i attnum:i attndims:i atttypmod:i attstorage attcompression \
         attnotnull:b atthasdef:b attidentity attgenerated attisdropped:b attislocal:b attinhcount:i attcollation:i attacl:a \
         attoptions:a attfdwoptions:a",
    ),
    filled(
        "pg_type",
        SystemCatalog::types,
        "oid:i typname typnamespace:i typowner:i typlen:i typbyval:b typtype typcategory typisdefined:b typdelim typrelid:i \
         typelem:i typarray:i typinput typreceive typnotnull:b typbasetype:i typtypmod:i typndims:i typcollation:i typdefault",
    ),
    filled(
        "pg_index",
        SystemCatalog::keys,
        "indexrelid:i indrelid:i indnatts:i indnkeyatts:i indisunique:b indisprimary:b indisexclusion:b indimmediate:b \
         indisclustered:b indisvalid:b indisready:b indisreplident:b indkey:l indcollation:l indclass:l indoption:l indexprs indpred",
    ),
    filled(
        "pg_constraint",
        SystemCatalog::keys,
        "oid:i conname connamespace:i contype condeferrable:b condeferred:b convalidated:b conrelid:i contypid:i conindid:i \
         conparentid:i confrelid:i confupdtype confdeltype confmatchtype conislocal:b coninhcount:i connoinherit:b conkey:l \
         confkey:l conbin",
    ),
    filled("pg_am", SystemCatalog::access_methods, "oid:i amname amtype"),
    filled(
        "pg_database",
        SystemCatalog::databases,
        "oid:i datname datdba:i encoding:i datcollate datctype datistemplate:b datallowconn:b datconnlimit:i dattablespace:i datacl:a",
    ),
    filled(
        "pg_roles",
        SystemCatalog::roles,
        "oid:i rolname rolsuper:b rolinherit:b rolcreaterole:b rolcreatedb:b rolcanlogin:b rolreplication:b rolconnlimit:i \
         rolvaliduntil rolbypassrls:b",
    ),
    filled("pg_settings", SystemCatalog::settings, "name setting"),
    filled(
        "pg_tables",
        SystemCatalog::tables,
        "schemaname tablename tableowner tablespace hasindexes:b hasrules:b hastriggers:b rowsecurity:b",
    ),
    empty("pg_attrdef", "oid:i adrelid:i adnum:i adbin"),
    empty("pg_auth_members", "roleid:i member:i"),
    empty("pg_collation", "oid:i collname collnamespace:i"),
    empty("pg_depend", "classid:i objid:i objsubid:i refclassid:i refobjid:i refobjsubid:i deptype"),
    empty("pg_description", "objoid:i classoid:i objsubid:i description"),
    empty("pg_enum", "oid:i enumtypid:i enumsortorder:i enumlabel"),
    empty("pg_extension", "oid:i extname extnamespace:i extversion"),
    empty("pg_foreign_table", "ftrelid:i ftserver:i ftoptions:a"),
    empty("pg_inherits", "inhrelid:i inhparent:i inhseqno:i inhdetachpending:b"),
    empty("pg_matviews", "schemaname matviewname matviewowner definition"),
    empty("pg_opclass", "oid:i opcname opcdefault:b"),
    empty("pg_partitioned_table", "partrelid:i partstrat"),
    empty("pg_policy", "oid:i polname polrelid:i"),
    empty("pg_proc", "oid:i proname pronamespace:i prokind"),
    empty("pg_publication", "oid:i pubname"),
    empty("pg_range", "rngtypid:i rngsubtype:i rngmultitypid:i"),
    empty("pg_rewrite", "oid:i rulename ev_class:i"),
    empty("pg_sequence", "seqrelid:i"),
    empty("pg_shdescription", "objoid:i classoid:i description"),
    empty("pg_statistic_ext", "oid:i stxrelid:i stxname"),
    empty("pg_tablespace", "oid:i spcname"),
    empty("pg_trigger", "oid:i tgrelid:i tgname"),
    empty("pg_views", "schemaname viewname viewowner definition"),
];

static INFORMATION_TABLES: &[SystemTable] = &[
    filled("schemata", SystemCatalog::schemas, "catalog_name schema_name schema_owner"),
    filled("tables", SystemCatalog::tables, "table_catalog table_schema table_name table_type is_insertable_into"),
    filled(
        "columns",
        SystemCatalog::columns,
        "table_catalog table_schema table_name column_name ordinal_position:i column_default is_nullable data_type \
         character_maximum_length:i numeric_precision:i numeric_scale:i udt_schema udt_name is_identity is_generated",
    ),
    filled(
        "table_constraints",
        SystemCatalog::keys,
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name constraint_type",
    ),
    filled(
        "key_column_usage",
        SystemCatalog::key_columns,
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name column_name ordinal_position:i",
    ),
    empty("views", "table_catalog table_schema table_name view_definition"),
    empty("referential_constraints", "constraint_catalog constraint_schema constraint_name unique_constraint_name"),
];

pub(super) fn is_schema(name: &str) -> bool {
    [CATALOG_SCHEMA, INFORMATION_SCHEMA].contains(&name)
}

/// Returns the system table with a name. Those of `pg_catalog` need no schema.
pub(super) fn table(parts: &[String]) -> Option<&'static SystemTable> {
    let (tables, name) = match parts {
        [name] => (CATALOG_TABLES, name),
        [.., schema, name] if schema == CATALOG_SCHEMA => (CATALOG_TABLES, name),
        [.., schema, name] if schema == INFORMATION_SCHEMA => (INFORMATION_TABLES, name),
        _ => return None,
    };
    tables.iter().find(|table| table.name == name)
}

pub(super) fn is_always_empty(parts: &[String]) -> bool {
    table(parts).is_some_and(|table| table.rows.is_none())
}

/// Returns the id of an object. The next ids are free for the objects that belong to it.
fn oid(kind: &str, name: &str) -> i64 {
    match (kind, name) {
        ("schema", CATALOG_SCHEMA) => 11,
        ("schema", DEFAULT_SCHEMA) => 2200,
        _ => FIRST_USER_OID + 4 * (xxh3_64(format!("{kind} {name}").as_bytes()) % 500_000_000) as i64,
    }
}

/// A materialized table as the system tables describe it.
#[derive(Debug)]
pub(super) struct Described<'a> {
    pub(super) oid: i64,
    pub(super) schema: &'a str,
    pub(super) name: &'a str,
    owner: &'a str,
    columns: &'a Schema,
    key: &'a [usize],
}

impl Described<'_> {
    pub(super) fn index_oid(&self) -> i64 {
        self.oid + 1
    }

    pub(super) fn constraint_oid(&self) -> i64 {
        self.oid + 2
    }

    pub(super) fn key_name(&self) -> String {
        format!("{}_pkey", self.name)
    }

    pub(super) fn key_columns(&self) -> impl Iterator<Item = &String> {
        self.key.iter().map(|column| self.columns.field(*column).name())
    }
}

/// The objects that one statement sees.
#[derive(Debug)]
pub(super) struct SystemCatalog {
    pub(super) scope: Scope,
    namespace: Arc<Namespace>,
}

impl SystemCatalog {
    pub(super) fn new(scope: Scope, namespace: Arc<Namespace>) -> Self {
        Self { scope, namespace }
    }

    pub(super) fn provider(&self, table: &SystemTable) -> StatementResult<Arc<dyn TableProvider>> {
        let mut rows = table.rows.map(|rows| rows(self)).unwrap_or_default();
        let mut fields = Vec::new();
        for column in table.columns.split_whitespace() {
            let (name, kind) = column.split_once(':').unwrap_or((column, ""));
            let (data_type, default) = match kind {
                "i" => (DataType::Int64, json!(0)),
                "b" => (DataType::Boolean, json!(false)),
                "l" => (DataType::new_list(DataType::Int64, true), Value::Null),
                "a" => (DataType::new_list(DataType::Utf8, true), Value::Null),
                _ => (DataType::Utf8, Value::Null),
            };
            for row in rows.iter_mut().filter_map(Value::as_object_mut) {
                row.entry(name).or_insert_with(|| default.clone());
            }
            fields.push(Field::new(name, data_type, true));
        }
        let schema = Arc::new(Schema::new(fields));
        let mut decoder = ReaderBuilder::new(Arc::clone(&schema)).with_batch_size(rows.len().max(1)).build_decoder()?;
        decoder.serialize(&rows)?;
        let batch = decoder.flush()?.unwrap_or_else(|| RecordBatch::new_empty(Arc::clone(&schema)));
        Ok(Arc::new(MemTable::try_new(schema, vec![vec![batch]])?))
    }

    pub(super) fn described(&self) -> impl Iterator<Item = Described<'_>> {
        self.namespace.tables.iter().map(|(full_name, table)| {
            let (schema, name) = schema_and_name(full_name);
            let definition = table.definition();
            Described {
                oid: oid("table", full_name),
                schema,
                name,
                owner: &table.job.owner,
                columns: &definition.schema,
                key: definition.primary_key(),
            }
        })
    }

    /// Returns the id of the table that a statement would call `parts`.
    pub(super) fn relation_oid(&self, parts: &[String]) -> Option<i64> {
        let name = self.scope.table_name(parts);
        match table(parts) {
            Some(system) => Some(oid("system table", system.name)),
            None => self.namespace.tables.contains_key(&name).then(|| oid("table", &name)),
        }
    }

    /// Returns the session's user and the owners of the tables, with their ids.
    pub(super) fn users(&self) -> impl Iterator<Item = (i64, &str)> {
        let names: BTreeSet<&str> = self.described().map(|table| table.owner).chain([&*self.scope.user]).collect();
        names.into_iter().map(|name| (oid("role", name), name))
    }

    fn schemas(&self) -> Vec<Value> {
        let own = self.described().map(|table| table.schema);
        let names: BTreeSet<&str> = own.chain([CATALOG_SCHEMA, INFORMATION_SCHEMA, DEFAULT_SCHEMA]).collect();
        let user = &*self.scope.user;
        let row = |name: &str| {
            json!({
                "oid": oid("schema", name), "nspname": name, "nspowner": oid("role", user),
                "catalog_name": &*self.scope.namespace, "schema_name": name, "schema_owner": user,
            })
        };
        names.into_iter().map(row).collect()
    }

    fn classes(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        for table in self.described() {
            let row = |id: i64, name: &str, kind: &str, method: i64, columns: usize| {
                json!({
                    "oid": id, "relname": name, "relnamespace": oid("schema", table.schema), "relowner": oid("role", table.owner),
                    "relam": method, "reltuples": -1, "relhasindex": kind == "r" && !table.key.is_empty(), "relpersistence": "p",
                    "relkind": kind, "relnatts": columns, "relispopulated": true, "relreplident": "d",
                })
            };
            rows.push(row(table.oid, table.name, "r", HEAP_OID, table.columns.fields().len()));
            if !table.key.is_empty() {
                rows.push(row(table.index_oid(), &table.key_name(), "i", BTREE_OID, table.key.len()));
            }
        }
        rows
    }

    /// Returns the members that name a table in `information_schema`, together with `others`.
    fn row_about(&self, table: &Described<'_>, mut others: Value) -> Value {
        for prefix in ["table", "constraint"] {
            others[format!("{prefix}_catalog")] = json!(&*self.scope.namespace);
            others[format!("{prefix}_schema")] = json!(table.schema);
        }
        others["table_name"] = json!(table.name);
        others["constraint_name"] = json!(table.key_name());
        others
    }

    fn tables(&self) -> Vec<Value> {
        let row = |table: Described<'_>| {
            let own = json!({
                "schemaname": table.schema, "tablename": table.name, "tableowner": table.owner,
                "hasindexes": !table.key.is_empty(), "table_type": "BASE TABLE", "is_insertable_into": "NO",
            });
            self.row_about(&table, own)
        };
        self.described().map(row).collect()
    }

    fn columns(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        for table in self.described() {
            for (number, field) in (1..).zip(table.columns.fields()) {
                let kind = PgType::of(field.data_type());
                let entry = kind.scalar.entry();
                let digits = if let DataType::Decimal128(precision, scale) = field.data_type() {
                    Some((precision, scale))
                } else {
                    None
                };
                let own = json!({
                    "attrelid": table.oid, "attname": field.name(), "atttypid": kind.oid(), "attstattarget": -1, "attlen": kind.length(),
                    "attnum": number, "attndims": i64::from(kind.is_array), "atttypmod": modifier(field.data_type()),
                    "attstorage": "p", "attcompression": "", "attnotnull": !field.is_nullable(), "attidentity": "",
                    "attgenerated": "", "attislocal": true,
                    "column_name": field.name(), "ordinal_position": number, "is_nullable": if field.is_nullable() { "YES" } else { "NO" },
                    "data_type": if kind.is_array { "ARRAY" } else { entry.standard_name }, "character_maximum_length": null,
                    "numeric_precision": digits.map(|digits| digits.0), "numeric_scale": digits.map(|digits| digits.1),
                    "udt_schema": CATALOG_SCHEMA, "udt_name": format!("{}{}", if kind.is_array { "_" } else { "" }, entry.name),
                    "is_identity": "NO", "is_generated": "NEVER",
                });
                rows.push(self.row_about(&table, own));
            }
        }
        rows
    }

    fn keys(&self) -> Vec<Value> {
        let row = |table: Described<'_>| {
            let numbers: Vec<usize> = table.key.iter().map(|column| column + 1).collect();
            let zeros = vec![0; numbers.len()];
            let own = json!({
                "indexrelid": table.index_oid(), "indrelid": table.oid, "indnatts": numbers.len(), "indnkeyatts": numbers.len(),
                "indisunique": true, "indisprimary": true, "indimmediate": true, "indisvalid": true, "indisready": true,
                "indkey": numbers, "indcollation": zeros, "indclass": zeros, "indoption": zeros,
                "oid": table.constraint_oid(), "conname": table.key_name(), "connamespace": oid("schema", table.schema),
                "contype": "p", "convalidated": true, "conrelid": table.oid, "conindid": table.index_oid(), "conislocal": true,
                "conkey": numbers, "constraint_type": "PRIMARY KEY",
            });
            self.row_about(&table, own)
        };
        self.described().filter(|table| !table.key.is_empty()).map(row).collect()
    }

    fn key_columns(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        for table in self.described() {
            let columns = (1..).zip(table.key_columns());
            rows.extend(columns.map(|(number, name)| {
                self.row_about(&table, json!({"column_name": name, "ordinal_position": number}))
            }));
        }
        rows
    }

    fn types(&self) -> Vec<Value> {
        let namespace = oid("schema", CATALOG_SCHEMA);
        let row = |kind: PgType| {
            let entry = kind.scalar.entry();
            let routine = if kind.is_array { "array_" } else { entry.name };
            json!({
                "oid": kind.oid(), "typname": format!("{}{}", if kind.is_array { "_" } else { "" }, entry.name),
                "typnamespace": namespace, "typlen": kind.length(), "typtype": "b",
                "typcategory": if kind.is_array { "A" } else { entry.category }, "typisdefined": true, "typdelim": ",",
                "typelem": if kind.is_array { entry.oid } else { 0 }, "typarray": if kind.is_array { 0 } else { entry.array_oid },
                "typinput": format!("{routine}in"), "typreceive": format!("{routine}recv"), "typtypmod": -1,
            })
        };
        SCALARS
            .iter()
            .flat_map(|entry| [false, true].map(|is_array| row(PgType { scalar: entry.scalar, is_array })))
            .collect()
    }

    fn access_methods(&self) -> Vec<Value> {
        vec![
            json!({"oid": HEAP_OID, "amname": "heap", "amtype": "t"}),
            json!({"oid": BTREE_OID, "amname": "btree", "amtype": "i"}),
        ]
    }

    fn databases(&self) -> Vec<Value> {
        vec![json!({
            "oid": oid("database", &self.scope.namespace), "datname": &*self.scope.namespace, "datdba": oid("role", &self.scope.user),
            "encoding": UTF8_ENCODING, "datcollate": "C", "datctype": "C", "datallowconn": true, "datconnlimit": -1,
        })]
    }

    fn roles(&self) -> Vec<Value> {
        self.users().map(|(id, name)| json!({"oid": id, "rolname": name, "rolinherit": true, "rolcanlogin": true, "rolconnlimit": -1})).collect()
    }

    fn settings(&self) -> Vec<Value> {
        self.scope.settings.iter().map(|(name, value)| json!({"name": name, "setting": value})).collect()
    }
}
