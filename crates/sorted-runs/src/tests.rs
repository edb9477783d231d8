//! Tests runs against sorted vectors.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;

use crate::{Cache, Cursor, Direction, Entry, KeyHash, Merge, Run, RunOptions, RunWriter, Sorter};

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

const OPTIONS: RunOptions = RunOptions { tag: 7, has_filter: true };

/// Keys that repeat, are prefixes of each other, and differ on both sides of the length that the index keeps.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let tail = prop::collection::vec(prop::sample::select(vec![0_u8, 1, 255]), 0..4);
    (prop::sample::select(vec![0_usize, 7, 62, 80]), tail).prop_map(|(length, tail)| [vec![1; length], tail].concat())
}

fn entries() -> impl Strategy<Value = Entries> {
    let value =
        (any::<u8>(), prop::sample::select(vec![0_usize, 3, 300, 5000])).prop_map(|(byte, length)| vec![byte; length]);
    prop::collection::vec((key(), value), 0..200)
}

fn write(path: &Path, entries: &Entries, memory_bytes: usize, cache: &Arc<Cache>) -> Arc<Run> {
    let mut sorter = Sorter::new(path.parent().unwrap(), memory_bytes, cache);
    entries.iter().for_each(|(key, value)| sorter.push(Entry { key, value }).unwrap());
    sorter.finish(File::create(path).unwrap(), OPTIONS).unwrap();
    Arc::new(Run::open(path, cache).unwrap())
}

fn read(runs: &[Arc<Run>], from: &[u8], direction: Direction) -> io::Result<Entries> {
    let mut merge = Merge::new(runs.iter().cloned(), direction);
    let mut entries = Entries::new();
    merge.seek(from)?;
    while let Some((_, entry)) = merge.entry() {
        entries.push((entry.key.to_vec(), entry.value.to_vec()));
        merge.step()?;
    }
    Ok(entries)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn merges_return_the_entries_on_either_side_of_a_key(
        parts in prop::collection::vec(entries(), 0..5),
        probes in prop::collection::vec(key(), 8),
        memory_bytes in prop::sample::select(vec![1_usize, 20_000, 1 << 24]),
        cache_bytes in prop::sample::select(vec![0_usize, 1 << 24]),
    ) {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::new(cache_bytes, 2);
        let path = |number: usize| directory.path().join(number.to_string());
        let runs: Vec<_> = parts.iter().enumerate().map(|(number, part)| write(&path(number), part, memory_bytes, &cache)).collect();
        assert_eq!(directory.path().read_dir().unwrap().count(), runs.len());
        let mut all = parts.concat();
        all.sort();
        for probe in &probes {
            let (below, rest) = all.split_at(all.partition_point(|(key, _)| key < probe));
            for (direction, expected) in [(Direction::Forward, rest), (Direction::Backward, below)] {
                let mut found = read(&runs, probe, direction).unwrap();
                if direction == Direction::Backward {
                    found.reverse();
                }
                assert!(found.is_sorted_by_key(|(key, _)| key));
                found.sort();
                assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn a_cursor_finds_ranks_and_turns_around(mut entries in entries(), probe in key()) {
        let directory = tempfile::tempdir().unwrap();
        let run = write(&directory.path().join("run"), &entries, 1 << 24, &Cache::new(1 << 20, 2));
        entries.sort();
        assert_eq!((run.tag(), run.entry_count()), (7, entries.len() as u64));
        let mut cursor = Cursor::new(Arc::clone(&run));
        assert_eq!(cursor.seek(&probe, Direction::Forward).unwrap(), entries.partition_point(|(key, _)| *key < probe) as u64);
        for (rank, (key, _)) in entries.iter().enumerate() {
            assert!(run.may_contain(KeyHash::of(key)));
            cursor.seek_rank(rank as u64).unwrap();
            assert_eq!(cursor.key(), Some(&key[..]));
            cursor.step(Direction::Forward).unwrap();
            cursor.step(Direction::Backward).unwrap();
            assert_eq!(cursor.key(), (rank + 1 < entries.len()).then_some(&key[..]));
        }
    }
}

#[test]
fn the_filter_rejects_most_absent_keys() {
    let directory = tempfile::tempdir().unwrap();
    let entries = (0..10_000_u32).map(|key| (key.to_be_bytes().to_vec(), Vec::new())).collect();
    let run = write(&directory.path().join("run"), &entries, 1 << 16, &Cache::new(0, 2));
    let admitted = (10_000..20_000_u32).filter(|key| run.may_contain(KeyHash::of(&key.to_be_bytes()))).count();
    assert!(admitted < 200, "{admitted}");
}

#[test]
fn every_damaged_byte_and_every_truncation_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("run");
    let cache = Cache::new(1 << 20, 2);
    write(&path, &vec![(vec![1], vec![10]), (vec![2], vec![20])], 1 << 20, &cache);
    let intact = std::fs::read(&path).unwrap();
    for offset in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[offset] ^= 0x40;
        for damaged in [&flipped[..], &intact[..offset]] {
            std::fs::write(&path, damaged).unwrap();
            let entries = Run::open(&path, &cache).and_then(|run| read(&[Arc::new(run)], &[], Direction::Forward));
            assert_eq!(entries.unwrap_err().kind(), io::ErrorKind::InvalidData, "offset {offset}");
        }
    }
}

#[test]
fn a_writer_rejects_unsorted_entries() {
    let mut writer = RunWriter::new(Vec::new(), OPTIONS, 2);
    writer.push(Entry { key: b"b", value: b"" }).unwrap();
    assert_eq!(writer.push(Entry { key: b"a", value: b"" }).unwrap_err().kind(), io::ErrorKind::InvalidInput);
}
