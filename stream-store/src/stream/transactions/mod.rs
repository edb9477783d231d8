//! Durable transactions of a stream.
//!
//! A transaction is recorded in three places: the ledger, which is authoritative for its outcome; the partition logs,
//! which hold its records followed by a marker; and each partition's in-memory view of its log. Crash safety depends on
//! this order:
//!
//! 1. A transaction is in the ledger before any log has a record of it.
//! 2. Prepare: the in-memory ledger starts rejecting its appends, in-flight appends finish, all records are fsynced,
//!    and then the ledger on disk marks it as prepared. Other transactions are not blocked.
//! 3. Commit or abort: the decision is written to the ledger on disk, and then the markers are written. Missing markers
//!    are written when the stream is opened and in every maintenance run.
//! 4. An outcome is removed once it is acknowledged and every partition has fsynced its marker.
//!
//! A record without a marker whose transaction is not in the ledger is therefore aborted.

mod ledger;
mod steps;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use weir_types::ids::TransactionNumber;
use weir_types::store::{ProducerStamp, TransactionState};
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::disk::{corrupt, from_json, read_file, replace_file, to_json};
use ledger::{Ledger, Step, not_open};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct LedgerFile {
    version: u32,
    #[serde(flatten)]
    ledger: Ledger,
}

/// The ledger of one stream, shared by its partitions.
pub(crate) struct Transactions {
    path: PathBuf,
    /// Held while the ledger is changed, so that its file has a single writer.
    changing: Mutex<()>,
    ledger: RwLock<Ledger>,
    /// The store's total paused time as of the last maintenance run. See `Standstill`.
    standstill_ms: Mutex<Option<u64>>,
}

impl Transactions {
    /// Reads the ledger of the stream in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Arc<Self>> {
        let path = dir.join("transactions.json");
        let ledger = match read_file(&path)? {
            None => Ledger::default(),
            Some(bytes) => {
                let LedgerFile { version, ledger } = from_json(&path, &bytes)?;
                if version != VERSION || !ledger.is_sound() {
                    return Err(corrupt(&path, 0, "the file is damaged, or has a version unknown to this build"));
                }
                ledger
            }
        };
        Ok(Arc::new(Self {
            path,
            changing: Mutex::new(()),
            ledger: RwLock::new(ledger),
            standstill_ms: Mutex::new(None),
        }))
    }

    /// Rejects an append to a transaction that is not open, or that belongs to another producer or epoch.
    pub(crate) fn check_open(&self, number: TransactionNumber, stamp: &ProducerStamp) -> Result<()> {
        let ledger = self.ledger.read();
        let Some(known) = ledger.by_number(number) else {
            return Err(Error::not_found(format!("transaction number {number} is not known")));
        };
        if known.spec.producer != stamp.producer || known.spec.epoch != stamp.epoch {
            return Err(Error::fenced(format!("transaction {} belongs to another producer", known.spec.id))
                .with_detail(format!("it belongs to {}, epoch {}", known.spec.producer, known.spec.epoch)));
        }
        if !known.takes_records() {
            return Err(not_open(known));
        }
        Ok(())
    }

    /// Changes the ledger, first on disk and then in memory.
    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> Result<(T, Step)>) -> Result<T> {
        let _changing = self.changing.lock();
        let mut ledger = self.ledger.read().clone();
        let (result, step) = change(&mut ledger)?;
        if step == Step::Changed {
            self.write(&ledger)?;
        }
        *self.ledger.write() = ledger;
        Ok(result)
    }

    fn write(&self, ledger: &Ledger) -> Result<()> {
        let file = LedgerFile { version: VERSION, ledger: ledger.clone() };
        replace_file(&self.path, &to_json(&file)?)
    }

    /// Aborts the open transactions whose leases have expired. `standstill_ms` is the store's total paused time, which
    /// does not count against leases.
    fn expire(&self, now: Millis, standstill_ms: u64) -> Result<()> {
        let before = self.standstill_ms.lock().replace(standstill_ms).unwrap_or(standstill_ms);
        if !self.ledger.read().iter().any(|known| known.state == TransactionState::Open) {
            return Ok(());
        }
        self.change(|ledger| {
            ledger.postpone(standstill_ms.saturating_sub(before));
            Ok(((), ledger.expire(now)))
        })
    }
}
