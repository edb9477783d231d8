//! Divides the files of a table into splits.
//!
//! Invariant: a file keeps the splits that it has in a snapshot, because a position has a meaning only in its own split.

use std::collections::BTreeMap;

use weir_connector_kinds::filesystem::{files, parse_file, parse_text_range, parts, text_ranges, whole_file};
use weir_storage::concurrently;
use weir_types::graph::ConnectorSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::splits::SPLITS_MAX;
use weir_types::{Code, Error, Result};

use super::listing::TableFiles;
use super::{input, order, version};

/// Lists the table's current splits: one per file, or several for a large Avro file and for a text file above
/// `text_split_bytes`.
pub(super) fn list(
    connector: &ConnectorSpec,
    table: &str,
    text_split_bytes: Option<u64>,
    restored: &[SplitPosition],
) -> Result<Vec<SplitPosition>> {
    let table_files = TableFiles::of(connector)?;
    let found = table_files.list(SPLITS_MAX).map_err(|error| match error.code {
        Code::NotFound | Code::Io => Error { message: format!("{} of table {table}", error.message), ..error },
        _ => error,
    })?;
    let too_many = |what: &str| {
        Err(Error::new(Code::ResourceExhausted, format!("{} contains more than {SPLITS_MAX} {what}", table_files.root)))
    };
    let Some(spare_splits) = SPLITS_MAX.checked_sub(found.len() as u64) else { return too_many("files") };
    let found: BTreeMap<_, _> = found.into_iter().map(|file| (file.name.clone(), file)).collect();
    let named = |split: SplitPosition| Ok((parse_file(&split.split)?, split));
    let whole = files(found.keys().cloned()).into_iter().map(named).collect::<Result<Vec<_>>>()?;
    let with_versions = |mut splits: Vec<SplitPosition>| -> Result<Vec<SplitPosition>> {
        for split in &mut splits {
            split.context.state = found.get(&parse_file(&split.split)?).map(version::of).unwrap_or_default();
        }
        Ok(splits)
    };
    if connector.has_change_format() {
        return with_versions(order::by_job(&whole, |name| found[name].modified_ms));
    }
    let mut known = BTreeMap::<&str, Vec<SplitPosition>>::new();
    for split in restored {
        known.entry(whole_file(&split.split)).or_default().push(SplitPosition::new(split.split.clone(), 0, None));
    }
    // Use larger ranges rather than exceed the limit.
    let spare_splits = spare_splits.saturating_sub(restored.len() as u64);
    let total_bytes = found.values().map(|file| file.bytes).fold(0, u64::saturating_add);
    let range_bytes = text_split_bytes.unwrap_or(u64::MAX).max(total_bytes.div_ceil(spare_splits.max(1)));
    let divide = |(name, file): &(String, SplitPosition)| -> Result<Vec<SplitPosition>> {
        let bytes = found[name].bytes;
        if connector.text("format") == Some("avro") {
            return Ok(parts(file.clone(), bytes));
        }
        if let Some(mut splits) = known.get(file.split.as_str()).cloned() {
            splits.sort_by_key(|split| parse_text_range(&split.split).map(|range| range.start));
            return Ok(splits);
        }
        if bytes > range_bytes && input::is_divisible(&table_files.open(name)?)? {
            return Ok(text_ranges(file, bytes, bytes.div_ceil(range_bytes)));
        }
        Ok(vec![file.clone()])
    };
    let opens_files = found.values().any(|file| file.bytes > range_bytes);
    let divided = if opens_files { concurrently(&whole, divide) } else { whole.iter().map(divide).collect() };
    let all = divided.into_iter().collect::<Result<Vec<_>>>()?.concat();
    if all.len() as u64 > SPLITS_MAX { too_many("file splits") } else { with_versions(all) }
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::filesystem::KIND;

    use super::*;

    #[test]
    fn only_plain_text_is_divided_and_a_restored_file_keeps_its_splits() {
        let directory = tempfile::tempdir().unwrap();
        for (name, bytes) in
            [("a", b"1\n2\n3\n"), ("cr", b"1\r2\r3\n"), ("gz", b"\x1f\x8b\x08\n1\n"), ("utf16", b"1\0\n\0a\0")]
        {
            std::fs::write(directory.path().join(name), bytes).unwrap();
        }
        let table =
            ConnectorSpec { kind: KIND, options: [("path".to_owned(), directory.path().display().to_string())].into() };
        let divided = list(&table, "t", Some(4), &[]).unwrap();
        let names: Vec<_> = divided.iter().map(|split| split.split.as_str()).collect();
        assert_eq!(names, ["file-a@0-3", "file-a@3-", "file-cr", "file-gz", "file-utf16"]);
        assert_eq!(list(&table, "t", None, &divided).unwrap(), divided);
        let whole = list(&table, "t", None, &[]).unwrap();
        assert_eq!(whole.len(), 4);
        assert_eq!(list(&table, "t", Some(4), &whole).unwrap(), whole);
    }
}
