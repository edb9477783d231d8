//! Tests runs against sorted vectors.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;

use crate::{
    Cache, Cursor, Direction, Entry, Filter, Geometry, KeyHash, Merge, Run, RunOptions, RunWriter, Sorter, Storage,
    shrink,
};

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

/// A file in memory, of which every other kibibyte is cached.
#[derive(Debug, Default)]
struct MemoryFile(Vec<u8>);

impl io::Write for MemoryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Storage for MemoryFile {
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.copy_from_slice(&self.0[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        offset & 1024 == 0 && self.read(offset, buffer).is_ok()
    }

    fn report_damage(&self) -> io::Error {
        panic!("an intact run is reported as damaged")
    }

    fn is_damaged(&self) -> bool {
        false
    }
}

fn geometry(indexed_key_bytes: u8, index_bytes_max: usize) -> Geometry {
    Geometry { page_bytes: 256, indexed_key_bytes, index_bytes_max }
}

fn write_in_memory(sorted: &Entries, geometry: Geometry) -> Arc<Run> {
    let mut writer = RunWriter::new(MemoryFile::default(), geometry, Filter::with_capacity(sorted.len(), usize::MAX));
    for (key, value) in sorted {
        writer.add_to_filter(KeyHash::of(key));
        writer.push(Entry { key, value }).unwrap();
    }
    Arc::new(writer.finish().unwrap().0)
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
    fn searches_have_the_same_results_with_any_memory(
        mut entries in entries(),
        probes in prop::collection::vec(key(), 16),
        indexed_key_bytes in prop::sample::select(vec![0_u8, 8, 9, 64]),
        [written_bytes, shrunk_bytes] in prop::array::uniform2(prop::sample::select(vec![0_usize, 400, usize::MAX])),
    ) {
        entries.sort();
        let mut run = write_in_memory(&entries, geometry(indexed_key_bytes, written_bytes));
        shrink([&mut run], shrunk_bytes);
        assert!(run.memory_bytes() <= shrunk_bytes.max(100));
        assert!(entries.iter().all(|(key, _)| run.may_contain(KeyHash::of(key))));
        let mut cursor = Cursor::with_read_ahead(Arc::clone(&run), 1000);
        for probe in &probes {
            let rank = entries.partition_point(|(key, _)| key < probe);
            assert_eq!(cursor.seek(probe, Direction::Forward).unwrap(), rank as u64);
            assert_eq!(cursor.entry(), entries.get(rank).map(|(key, value)| Entry { key, value }));
        }
        let mut backward = read(&[Arc::new(run.without_index())], &[255; 9], Direction::Backward).unwrap();
        backward.reverse();
        assert_eq!(backward, entries);
    }

    #[test]
    fn a_lookup_shows_the_entries_of_its_prefixes(
        entries in entries(),
        numbers in prop::collection::vec(0_u16..40, 200),
        wanted in prop::collection::btree_set(0_u16..42, 0..30),
        index_bytes in prop::sample::select(vec![0_usize, 400, usize::MAX]),
    ) {
        let numbered = entries.into_iter().zip(numbers).map(|((key, value), number)| ([&number.to_be_bytes(), &key[..]].concat(), value));
        let mut entries = Entries::from_iter(numbered);
        entries.sort();
        let run = write_in_memory(&entries, geometry(2, index_bytes));
        let prefixes = Vec::from_iter(wanted.iter().map(|number| number.to_be_bytes()));
        let mut found = Entries::new();
        let show = &mut |entry: Entry<'_>| {
            found.push((entry.key.to_vec(), entry.value.to_vec()));
            true
        };
        run.find(&prefixes, show).unwrap();
        found.sort_by_key(|(key, _)| key[..2].to_vec());
        entries.retain(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
        assert_eq!(found, entries);
    }

    #[test]
    fn a_merge_by_key_returns_the_first_and_the_last_run_of_each_key(parts in prop::collection::vec(prop::collection::btree_set(key(), 0..40), 0..9)) {
        let entries_of = |run: usize| Entries::from_iter(parts[run].iter().map(|key| (key.clone(), vec![run as u8])));
        let mut merge = Merge::new((0..parts.len()).map(|run| write_in_memory(&entries_of(run), geometry(8, 400))), Direction::Forward);
        merge.seek(&[]).unwrap();
        for key in parts.iter().flatten().collect::<std::collections::BTreeSet<_>>() {
            let mut runs = (0..parts.len()).filter(|run| parts[*run].contains(key));
            assert_eq!(merge.entry().map(|(run, entry)| (run, entry.key)), runs.next().map(|run| (run, &key[..])));
            assert_eq!(merge.last_duplicate().map(|entry| usize::from(entry.value[0])), runs.next_back());
            merge.step_key().unwrap();
        }
        assert_eq!(merge.entry(), None);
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
    let mut writer = RunWriter::new(Vec::new(), geometry(8, usize::MAX), Filter::default());
    writer.push(Entry { key: b"b", value: b"" }).unwrap();
    assert_eq!(writer.push(Entry { key: b"a", value: b"" }).unwrap_err().kind(), io::ErrorKind::InvalidInput);
}
