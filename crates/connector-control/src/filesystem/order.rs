//! Determines the order in which the files of a changelog table are read.
//!
//! The name of a part file begins with the random id of its job, so names order only the files of one job. Jobs that
//! wrote to the same directory are ordered by the modification time of their oldest file.

use std::collections::BTreeMap;

/// Reorders the part files of different jobs, within each directory. `files` pairs a value with its relative path, and is sorted by
/// path. Every other file keeps its position.
///
/// `modified_ms` returns the modification time of a path.
pub fn by_job<T: Clone>(files: &[(String, T)], modified_ms: impl Fn(&str) -> i64) -> Vec<T> {
    let mut directories = BTreeMap::<&str, BTreeMap<&str, Vec<usize>>>::new();
    for (index, (path, _)) in files.iter().enumerate() {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        if let Some(family) = super::parts::family_of(name) {
            directories.entry(directory).or_default().entry(family).or_default().push(index);
        }
    }
    let mut ordered: Vec<T> = files.iter().map(|(_, value)| value.clone()).collect();
    for families in directories.into_values().filter(|families| families.len() > 1) {
        let mut jobs = Vec::new();
        for indexes in families.into_values() {
            jobs.push((indexes.iter().map(|index| modified_ms(&files[*index].0)).min(), indexes));
        }
        jobs.sort();
        let by_time: Vec<usize> = jobs.into_iter().flat_map(|(_, indexes)| indexes).collect();
        let mut positions = by_time.clone();
        positions.sort_unstable();
        for (position, index) in positions.into_iter().zip(by_time) {
            ordered[position] = files[index].1.clone();
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_an_earlier_job_come_first_whatever_its_id() {
        let seconds = BTreeMap::from([
            ("d/initial.json", 9),
            ("d/part-aaaa-sink-1-0-0.json", 7),
            ("d/part-aaaa-sink-2-0-0.json", 5),
            ("d/part-bbbb-sink-1-0-0.json", 3),
            ("e/part-cccc-sink-1-0-0.json", 1),
        ]);
        let files: Vec<_> = seconds.iter().map(|(path, second)| ((*path).to_owned(), *second)).collect();
        assert_eq!(by_job(&files, |path| seconds[path] * 1000), [9, 3, 7, 5, 1]);
    }
}
