//! The ids of objects. Those that are not built in are hashes of names, so all statements and servers agree on them.

use xxhash_rust::xxh3::xxh3_64;

use crate::objects::{CATALOG_SCHEMA, DEFAULT_SCHEMA, INFORMATION_SCHEMA, SYSTEM_ROLE};

/// The lowest id of an object that is not built in. `pg_dump` tells the two kinds apart by it.
pub(crate) const FIRST_USER_OID: u32 = 16_384;

pub(crate) const SYSTEM_ROLE_OID: u32 = 10;
pub(crate) const CATALOG_SCHEMA_OID: u32 = 11;
pub(crate) const HEAP_OID: u32 = 2;
pub(crate) const BTREE_OID: u32 = 403;
pub(crate) const INTERNAL_LANGUAGE_OID: u32 = 12;
pub(crate) const DEFAULT_COLLATION_OID: u32 = 100;
pub(crate) const C_COLLATION_OID: u32 = 950;
pub(crate) const DEFAULT_TABLESPACE_OID: u32 = 1663;
pub(crate) const DEFAULT_SCHEMA_OID: u32 = 2200;
/// The id of the relation `pg_namespace`.
pub(crate) const SCHEMA_CLASS_OID: u32 = 2615;
const INFORMATION_SCHEMA_OID: u32 = 13_000;

/// Returns the id of the object that a list of words identifies. Some clients read ids as signed integers.
fn hashed(words: &[&str]) -> u32 {
    const RANGE: u64 = (i32::MAX as u32 - FIRST_USER_OID) as u64;
    FIRST_USER_OID + (xxh3_64(words.join("\0").as_bytes()) % RANGE) as u32
}

/// Returns the id that a table of Weir has in `pg_class`.
pub fn table_oid(schema: &str, name: &str) -> u32 {
    hashed(&["table", schema, name])
}

pub(crate) fn index_oid(schema: &str, table: &str) -> u32 {
    hashed(&["index", schema, table])
}

pub(crate) fn secondary_index_oid(schema: &str, table: &str, index: &str) -> u32 {
    hashed(&["index", schema, table, index])
}

pub(crate) fn primary_key_oid(schema: &str, table: &str) -> u32 {
    hashed(&["primary key", schema, table])
}

pub(crate) fn not_null_oid(schema: &str, table: &str, column: &str) -> u32 {
    hashed(&["not null", schema, table, column])
}

pub(crate) fn database_oid(name: &str) -> u32 {
    hashed(&["database", name])
}

pub(crate) fn schema_oid(name: &str) -> u32 {
    match name {
        CATALOG_SCHEMA => CATALOG_SCHEMA_OID,
        INFORMATION_SCHEMA => INFORMATION_SCHEMA_OID,
        DEFAULT_SCHEMA => DEFAULT_SCHEMA_OID,
        _ => hashed(&["schema", name]),
    }
}

pub(crate) fn role_oid(name: &str) -> u32 {
    if name == SYSTEM_ROLE { SYSTEM_ROLE_OID } else { hashed(&["role", name]) }
}
