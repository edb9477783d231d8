//! Counts the partitions and bytes of streams per quota level, and enforces the limits on them.
//!
//! Invariants:
//!
//! - A block is charged at all of its levels before it is written, so concurrent appends cannot exceed a limit.
//! - A quota rejects only new streams and new blocks. It never deletes records or prevents a commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::Result;
use weir_types::quota::{QuotaDimension, QuotaLevel, Quotas, StreamUsage};
use weir_types::stream::StreamName;

/// The limits and the usage of all levels. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct QuotaLedger(Arc<Mutex<LedgerState>>);

#[derive(Default)]
struct LedgerState {
    quotas: Quotas,
    usage: BTreeMap<QuotaLevel, StreamUsage>,
}

impl QuotaLedger {
    pub(crate) fn set_limits(&self, quotas: Quotas) {
        self.0.lock().quotas = quotas;
    }

    /// Returns the usage of each level that has streams.
    pub(crate) fn usage(&self) -> BTreeMap<QuotaLevel, StreamUsage> {
        self.0.lock().usage.clone()
    }

    /// Checks the partitions of a new stream. The caller must prevent other streams from being created until it has
    /// opened the stream's account.
    pub(crate) fn check_partitions(&self, levels: &[QuotaLevel], partitions: u32) -> Result<()> {
        let state = self.0.lock();
        for level in levels {
            let used = || state.usage.get(level).map_or(0, |usage| usage.partitions);
            state.quotas.check(level, QuotaDimension::Partitions, partitions.into(), used).map_err(|error| {
                error.with_hint("Use fewer partitions, delete a stream, or raise the limit with `weir quota set`.")
            })?;
        }
        Ok(())
    }
}

impl LedgerState {
    fn add(&mut self, levels: &[QuotaLevel], added: StreamUsage) {
        for level in levels {
            if let Some(usage) = self.usage.get_mut(level) {
                usage.partitions += added.partitions;
                usage.bytes += added.bytes;
            } else {
                self.usage.insert(level.clone(), added);
            }
        }
    }

    fn subtract(&mut self, levels: &[QuotaLevel], removed: StreamUsage) {
        for level in levels {
            let Some(usage) = self.usage.get_mut(level) else { continue };
            usage.partitions = usage.partitions.saturating_sub(removed.partitions);
            usage.bytes = usage.bytes.saturating_sub(removed.bytes);
            if usage.partitions == 0 {
                self.usage.remove(level);
            }
        }
    }
}

/// Returns the levels at which a stream is charged. The stream's scope is its namespace.
pub(crate) fn levels_of(stream: &StreamName, owner: Option<String>) -> Vec<QuotaLevel> {
    let mut levels = vec![QuotaLevel::Cluster, QuotaLevel::Namespace(stream.scope().to_owned())];
    levels.extend(owner.map(QuotaLevel::Owner));
    levels
}

/// The charges of one stream. Its partitions report every change of their size. Reports have no effect on the ledger
/// before the account is opened, or after it is closed.
#[derive(Default)]
pub(crate) struct StreamAccount(Mutex<AccountState>);

#[derive(Default)]
struct AccountState {
    ledger: QuotaLedger,
    /// Empty unless the account is open.
    levels: Vec<QuotaLevel>,
    usage: StreamUsage,
}

impl StreamAccount {
    /// Starts to charge a stream that currently has this `usage`.
    pub(crate) fn open(&self, ledger: &QuotaLedger, levels: Vec<QuotaLevel>, usage: StreamUsage) {
        ledger.0.lock().add(&levels, usage);
        *self.0.lock() = AccountState { ledger: ledger.clone(), levels, usage };
    }

    /// Moves all charges to `levels`.
    pub(crate) fn move_to(&self, levels: Vec<QuotaLevel>) {
        let account = &mut *self.0.lock();
        let mut ledger = account.ledger.0.lock();
        ledger.subtract(&account.levels, account.usage);
        ledger.add(&levels, account.usage);
        account.levels = levels;
    }

    /// Releases all charges of a deleted stream.
    pub(crate) fn close(&self) {
        self.move_to(Vec::new());
    }

    /// Charges the bytes of a block that is about to be appended to `stream`, unless they exceed a limit.
    pub(crate) fn try_charge(&self, stream: &StreamName, bytes: u64) -> Result<()> {
        let account = &mut *self.0.lock();
        let mut ledger = account.ledger.0.lock();
        for level in &account.levels {
            let used = || ledger.usage.get(level).map_or(0, |usage| usage.bytes);
            ledger.quotas.check(level, QuotaDimension::StreamBytes, bytes, used).map_err(|error| {
                error.with_hint(format!(
                    "To append to {stream}, truncate or delete streams, or raise the limit with `weir quota set`."
                ))
            })?;
        }
        ledger.add(&account.levels, StreamUsage { partitions: 0, bytes });
        account.usage.bytes += bytes;
        Ok(())
    }

    /// Charges bytes that are written regardless of the limits: transaction markers and segment headers.
    pub(crate) fn charge(&self, bytes: u64) {
        let mut account = self.0.lock();
        account.ledger.0.lock().add(&account.levels, StreamUsage { partitions: 0, bytes });
        account.usage.bytes += bytes;
    }

    /// Releases the bytes of deleted segments or of a failed write.
    pub(crate) fn release(&self, bytes: u64) {
        let mut account = self.0.lock();
        account.ledger.0.lock().subtract(&account.levels, StreamUsage { partitions: 0, bytes });
        account.usage.bytes = account.usage.bytes.saturating_sub(bytes);
    }
}
