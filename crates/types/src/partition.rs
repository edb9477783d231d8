//! Metadata keys for `PARTITIONED BY` columns, whose values determine the directory of a row.
//!
//! These columns are not stored with the other columns. The planner and the connectors treat each as a metadata column
//! whose key encodes its name and its position in the clause.

const KEY: &str = "partition.";

/// Returns the metadata key of the column `name`, which has the 0-based index `place` in `PARTITIONED BY`.
pub fn key(place: usize, name: &str) -> String {
    format!("{KEY}{place}.{name}")
}

/// Returns the index and name of a partition column, or `None` if `key` is another metadata key.
pub fn parse_key(key: &str) -> Option<(usize, &str)> {
    let (place, name) = key.strip_prefix(KEY)?.split_once('.')?;
    Some((place.parse().ok()?, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_tell_name_and_place() {
        assert_eq!(parse_key(&key(1, "a.b")), Some((1, "a.b")));
        assert_eq!(parse_key("file.name"), None);
        assert_eq!(parse_key("partition.x"), None);
    }
}
