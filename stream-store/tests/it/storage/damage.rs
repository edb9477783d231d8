//! Tests of torn writes, flipped bits and lost files.

use std::fs::{self, OpenOptions};

use proptest::prelude::*;
use tempfile::TempDir;
use weir_stream_store::Store;
use weir_types::Code;
use weir_types::error::Facts;
use weir_types::ids::{Epoch, ProducerId};
use weir_types::store::{Durability, ProducerStamp, StreamOptions};
use weir_types::stream::{Offset, StreamName};

use crate::storage::fixture::{
    P0, append, block, config, cut, files, filled, name, on_faulty_disk, partition_dir, read, runtime, values,
};
use weir_testkit::kill::killed;

#[test]
fn a_write_torn_at_any_byte_of_the_last_frame_loses_that_frame_only() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 3).await;
        let killed = killed(dir.path()).unwrap();
        drop(store);
        let log = files(killed.path(), "log").pop().unwrap();
        let whole = fs::read(&log).unwrap();
        let last = whole.len() - (whole.len() - 32) / 3;
        for len in last..whole.len() {
            fs::write(&log, &whole[..len]).unwrap();
            let store = Store::open(config(killed.path())).unwrap();
            assert_eq!(read(&store, 0).await, (values(0, 6), None), "cut at {len}");
            assert_eq!(append(&store, 6, 1).await.unwrap(), Offset(6));
            assert_eq!(read(&store, 5).await, (values(5, 7), None));
            drop(store);
            files(killed.path(), "index").iter().for_each(|path| fs::remove_file(path).unwrap());
        }
    });
}

#[test]
fn torn_write_is_truncated_whatever_the_unwritten_pages_contain() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 2).await;
        let killed = killed(dir.path()).unwrap();
        drop(store);
        let log = files(killed.path(), "log").pop().unwrap();
        let mut bytes = fs::read(&log).unwrap();
        let last = bytes.len() - (bytes.len() - 32) / 2;
        // The file was extended, but the data was never written.
        bytes[last + 40..].fill(0);
        fs::write(&log, bytes).unwrap();
        let store = Store::open(config(killed.path())).unwrap();
        assert_eq!(read(&store, 0).await, (values(0, 3), None));
        assert_eq!(fs::metadata(&log).unwrap().len(), last as u64);
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn a_flipped_bit_is_reported_by_file_and_place_and_never_read_over(
        at in any::<proptest::sample::Index>(),
        bit in 0u8..8,
        indexed: bool,
    ) {
        runtime().block_on(async {
            let dir = TempDir::new().unwrap();
            let store = filled(dir.path(), 60).await;
            drop(store);
            let logs = files(dir.path(), "log");
            assert!(logs.len() >= 3, "several segments");
            if !indexed {
                files(dir.path(), "index").iter().for_each(|path| fs::remove_file(path).unwrap());
            }
            // Corrupt an arbitrary frame byte in a segment other than the last.
            let log = &logs[logs.len() - 2];
            let mut bytes = fs::read(log).unwrap();
            let position = 32 + at.index(bytes.len() - 32);
            bytes[position] ^= 1 << bit;
            fs::write(log, bytes).unwrap();

            let store = Store::open(config(dir.path())).unwrap();
            let (read_values, error) = read(&store, 0).await;
            let error = error.expect("the damage is noticed");
            assert_eq!(error.code, Code::Corrupt);
            assert!(error.message.contains(log.file_name().unwrap().to_str().unwrap()), "{error}");
            let named: u64 = error.message.rsplit(' ').next().unwrap().parse().unwrap();
            assert!(named <= position as u64 && position as u64 - named < 300, "{named} for {position}");
            assert_eq!(read_values, values(0, read_values.len() as u64));
            // Records after the damage stay readable by offset, and appends continue.
            let end = store.describe_stream(&name()).unwrap().ends().get(P0).unwrap().0;
            assert_eq!(end, 180);
            assert_eq!(append(&store, 180, 1).await.unwrap(), Offset(180));
            assert_eq!(read(&store, 179).await, (values(179, 181), None));
        });
    }
}

#[test]
fn damage_in_the_middle_of_the_newest_segment_is_not_taken_for_a_torn_write() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 4).await;
        drop(store);
        files(dir.path(), "index").iter().for_each(|path| fs::remove_file(path).unwrap());
        let log = files(dir.path(), "log").pop().unwrap();
        let mut bytes = fs::read(&log).unwrap();
        let len = bytes.len();
        bytes[len / 2] ^= 1;
        fs::write(&log, bytes).unwrap();
        let store = Store::open(config(dir.path())).unwrap();
        let (before, error) = read(&store, 0).await;
        assert_eq!((before.len() % 3, error.unwrap().code), (0, Code::Corrupt));
        assert!(before.len() < 12);
        assert_eq!(append(&store, 0, 1).await.unwrap_err().code, Code::Corrupt);
        assert!(store.describe_stream(&name()).unwrap().partitions[0].fault.is_some());
        assert_eq!(fs::metadata(&log).unwrap().len(), len as u64, "nothing is cut off");
    });
}

#[test]
fn losing_one_of_many_unsynced_frames_is_recovered_as_a_torn_write() {
    let runtime = runtime();
    let dir = TempDir::new().unwrap();
    let (store, disk) = runtime.block_on(on_faulty_disk(dir.path(), Durability::Os));
    runtime.block_on(async {
        append(&store, 0, 1).await.unwrap();
        append(&store, 1, 1).await.unwrap();
        store.maintain().await.unwrap();
    });
    // Hold the disk so that several of the following appends share one write.
    let held = disk.hold.lock();
    let submit = async {
        let mut answers = Vec::new();
        for i in 2..8 {
            answers.push(store.submit(&name(), P0, block(&values(i, i + 1)), None).await.unwrap());
        }
        answers
    };
    let answers = runtime.block_on(submit);
    drop(held);
    runtime.block_on(async {
        for answer in answers {
            answer.await.unwrap().unwrap();
        }
        let killed = killed(dir.path()).unwrap();
        let log = files(killed.path(), "log").pop().unwrap();
        let whole = fs::read(&log).unwrap();
        let frame_len = (whole.len() - 32) / 8;
        for lost in 0..8 {
            let mut bytes = whole.clone();
            bytes[32 + lost * frame_len..][..frame_len].fill(0);
            fs::write(&log, bytes).unwrap();
            files(killed.path(), "index").iter().for_each(|path| fs::remove_file(path).unwrap());
            let store = Store::open(config(killed.path())).unwrap();
            let (before, error) = read(&store, 0).await;
            let lost = lost as u64;
            assert_eq!(before, values(0, lost));
            // The first two frames were synced, so losing either is corruption.
            assert_eq!(error.map(|error| error.code), (lost < 2).then_some(Code::Corrupt), "frame {lost}");
            let next = append(&store, lost, 1).await.map_err(|error| error.code);
            assert_eq!(next, if lost < 2 { Err(Code::Corrupt) } else { Ok(Offset(lost)) });
        }
    });
}

#[test]
fn a_log_shorter_than_what_had_been_synced_is_damage_and_its_offsets_are_not_given_out_again() {
    runtime().block_on(async {
        // Truncate within a record, between records and within the header, in a sole segment and in the newest of
        // several.
        for (blocks, keep) in [(4, 300), (4, 32), (4, 5), (60, 40), (60, 0)] {
            let dir = TempDir::new().unwrap();
            drop(filled(dir.path(), blocks).await);
            let log = files(dir.path(), "log").pop().unwrap();
            OpenOptions::new().write(true).open(&log).unwrap().set_len(keep).unwrap();
            // Every start detects the damage, even after the log is truncated up to it.
            for truncates in [false, true, false] {
                let store = Store::open(config(dir.path())).unwrap();
                let info = &store.describe_stream(&name()).unwrap().partitions[0];
                let head = info.head.0;
                let end = info.end.0;
                assert!(end < blocks * 3 && info.fault.is_some(), "{keep}: {info:?}");
                let (before, error) = read(&store, head).await;
                assert_eq!(before, values(head, end));
                let error = error.unwrap();
                assert_eq!(error.code, Code::Corrupt);
                assert!(error.message.contains(log.to_str().unwrap()), "{error}");
                assert_eq!(append(&store, 0, 1).await.unwrap_err().code, Code::Corrupt);
                if truncates {
                    store.truncate(&name(), cut(end), false).await.unwrap();
                }
            }
        }
    });
}

#[test]
fn damaged_stream_is_rejected_and_left_untouched_while_others_keep_working() {
    runtime().block_on(async {
        for file in ["stream.json", "pins.json", "fences.json", "transactions.json", "epochs.json"] {
            let dir = TempDir::new().unwrap();
            let store = filled(dir.path(), 1).await;
            let other: StreamName = "s/other".parse().unwrap();
            store.create_stream(&other, StreamOptions::new(1), false).await.unwrap();
            drop(store);
            let path = dir.path().join("streams/s/t").join(file);
            fs::write(&path, "{").unwrap();

            let store = Store::open(config(dir.path())).unwrap();
            let mut listed = store.list_streams(Some("s"));
            assert_eq!(listed.remove(&other), Some(store.describe_stream(&other)));
            assert_eq!(listed.keys().collect::<Vec<_>>(), [&name()]);
            for refused in [
                listed.remove(&name()).unwrap().map(drop),
                store.describe_stream(&name()).map(drop),
                append(&store, 3, 1).await.map(drop),
                store.create_stream(&name(), StreamOptions::new(1), true).await.map(drop),
                store.delete_stream(&name(), false).await,
            ] {
                let error = refused.unwrap_err();
                assert_eq!(error.code, Code::Corrupt);
                assert!(error.message.contains(path.to_str().unwrap()), "{error}");
                assert!(error.hint.unwrap().contains("delete --force"));
            }
            assert_eq!(fs::read(&path).unwrap(), b"{");

            store.delete_stream(&name(), true).await.unwrap();
            store.create_stream(&name(), StreamOptions::new(1), false).await.unwrap();
            assert_eq!(append(&store, 0, 1).await.unwrap(), Offset(0));
        }
    });
}

#[test]
fn temporarily_unreadable_stream_is_not_reported_as_damaged() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        drop(filled(dir.path(), 1).await);
        let path = dir.path().join("streams/s/t/pins.json");
        fs::create_dir(&path).unwrap();
        let store = Store::open(config(dir.path())).unwrap();
        let error = store.describe_stream(&name()).unwrap_err();
        assert_eq!(error.code, Code::Io);
        assert!(!error.hint.unwrap().contains("delete"));

        drop(store);
        fs::remove_dir(&path).unwrap();
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 0).await, (values(0, 3), None));
    });
}

#[test]
fn lost_or_damaged_index_files_are_rebuilt() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        drop(filled(dir.path(), 60).await);
        let indexes = files(dir.path(), "index");
        fs::remove_file(&indexes[0]).unwrap();
        fs::write(&indexes[1], b"nonsense").unwrap();
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(read(&store, 0).await, (values(0, 180), None));
        for from in [1, 40, 77, 178] {
            assert_eq!(read(&store, from).await, (values(from, 180), None));
        }
        assert_eq!(files(dir.path(), "index"), indexes);
    });
}

#[test]
fn producers_are_remembered_across_restarts_with_and_without_index_files() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 0).await;
        let stamp = |sequence| ProducerStamp {
            producer: ProducerId::new("p").unwrap(),
            epoch: Epoch(4),
            sequence,
            transaction: None,
        };
        let send = async |store: &Store, sequence: u64| {
            store.append(&name(), P0, block(&[format!("value-{sequence}")]), Some(stamp(sequence))).await
        };
        for sequence in 0..40 {
            assert_eq!(send(&store, sequence).await.unwrap().base_offset, Offset(sequence));
        }
        drop(store);
        for lose_indexes in [false, true] {
            if lose_indexes {
                files(dir.path(), "index").iter().for_each(|path| fs::remove_file(path).unwrap());
            }
            let store = Store::open(config(dir.path())).unwrap();
            let again = send(&store, 39).await.unwrap();
            assert_eq!((again.base_offset, again.duplicate), (Offset(39), true));
            let gap = send(&store, 41).await.unwrap_err();
            assert_eq!(gap.facts.as_deref(), Some(&Facts::SequenceGap { expected: 40 }));
            drop(store);
        }
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(send(&store, 40).await.unwrap().base_offset, Offset(40));
        assert_eq!(read(&store, 0).await, (values(0, 41), None));
    });
}

#[test]
fn a_half_created_segment_does_no_harm() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        drop(filled(dir.path(), 5).await);
        let path = partition_dir(dir.path()).join("00000000000000000015.log");
        OpenOptions::new().create_new(true).write(true).open(&path).unwrap().set_len(10).unwrap();
        for unnamed in ["00000000000000000015.tmp", "head.tmp"] {
            fs::write(partition_dir(dir.path()).join(unnamed), b"half").unwrap();
        }
        let store = Store::open(config(dir.path())).unwrap();
        assert!(!path.exists());
        assert!(files(dir.path(), "tmp").is_empty());
        assert_eq!(append(&store, 15, 1).await.unwrap(), Offset(15));
        assert_eq!(read(&store, 0).await, (values(0, 16), None));
    });
}
