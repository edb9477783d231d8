//! The ids of objects. Those that are not built in are hashes of names, so all statements and servers agree on them.

use xxhash_rust::xxh3::xxh3_64;

/// The lowest id of an object that is not built in.
const FIRST_USER_OID: u32 = 16_384;

/// Returns the id of the object that a list of words identifies. Some clients read ids as signed integers.
fn hashed(words: &[&str]) -> u32 {
    const RANGE: u64 = (i32::MAX as u32 - FIRST_USER_OID) as u64;
    FIRST_USER_OID + (xxh3_64(words.join("\0").as_bytes()) % RANGE) as u32
}

/// Returns the id that a table of Weir has in `pg_class`.
pub fn table_oid(schema: &str, name: &str) -> u32 {
    hashed(&["table", schema, name])
}
