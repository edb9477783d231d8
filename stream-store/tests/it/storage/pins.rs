//! Tests of the bytes written when pins move, and of compatibility with the pins of earlier releases.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde_json::json;
use tempfile::TempDir;
use weir_stream_store::Store;
use weir_types::ids::PinHolder;

use crate::storage::fixture::{P0, config, cut, filled, name, runtime};

fn holder(kind: &str, number: u64) -> PinHolder {
    PinHolder::new(format!("{kind}-a2c0fcbe-{number}")).unwrap()
}

fn file(dir: &Path, name: &str) -> PathBuf {
    dir.join("streams/s/t").join(name)
}

/// Creates a store whose stream has `savepoints` pins, in the file format that predates the pin journal.
async fn with_savepoints(dir: &Path, savepoints: u64) -> Store {
    drop(filled(dir, 2).await);
    let pin = |number| json!({"holder": holder("sp", number), "cut": {"0": 1}, "created_at_ms": 1_798_099_115_557_u64});
    let pins = json!({"version": 1, "pins": (0..savepoints).map(pin).collect::<Vec<_>>()});
    fs::write(file(dir, "pins.json"), serde_json::to_vec_pretty(&pins).unwrap()).unwrap();
    Store::open(config(dir)).unwrap()
}

/// Performs a checkpoint's pin operations: pin the group's position, advance to the checkpoint's cut, and drop the
/// previous pin.
async fn checkpoint(store: &Store, number: u64) {
    store.pin(&name(), holder("chk", number), cut(2)).await.unwrap();
    store.pin(&name(), holder("chk", number), cut(3)).await.unwrap();
    store.unpin(&name(), holder("chk", number - 1)).await.unwrap();
}

/// Returns the holder and offset of each pin.
fn held(store: &Store) -> Vec<(PinHolder, u64)> {
    store.pins(&name()).unwrap().into_iter().map(|pin| (pin.holder, pin.cut.get(P0).unwrap().0)).collect()
}

#[test]
fn a_checkpoint_writes_the_same_bytes_beside_any_number_of_savepoints() {
    let written = [30, 300, 3_000].map(|savepoints| {
        runtime().block_on(async {
            let dir = TempDir::new().unwrap();
            let store = with_savepoints(dir.path(), savepoints).await;
            let about = |name| fs::metadata(file(dir.path(), name)).unwrap();
            let whole = about("pins.json").ino();
            checkpoint(&store, 1).await;
            let before = about("pins.journal").len();
            checkpoint(&store, 2).await;
            assert_eq!(about("pins.json").ino(), whole, "it was replaced");
            about("pins.journal").len() - before
        })
    });
    assert_eq!(written, [214; 3], "three lines");
}

#[test]
fn pins_of_an_earlier_release_outlast_restarts_and_a_journal_that_is_begun_anew() {
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let mut store = with_savepoints(dir.path(), 3).await;
        store.unpin(&name(), holder("sp", 1)).await.unwrap();
        let old = fs::read(file(dir.path(), "pins.json")).unwrap();
        for (checkpoints, is_replaced) in [(1..=2, false), (3..=400, true)] {
            for number in checkpoints.clone() {
                checkpoint(&store, number).await;
            }
            drop(store);
            store = Store::open(config(dir.path())).unwrap();
            let newest = holder("chk", *checkpoints.end());
            assert_eq!(held(&store), [(newest, 3), (holder("sp", 0), 1), (holder("sp", 2), 1)]);
            assert_eq!(fs::read(file(dir.path(), "pins.json")).unwrap() != old, is_replaced);
        }
    });
}
