//! A stream: its partitions, its pins and its metadata files.
//!
//! `stream.json` holds the options. Like `pins.json`, `fences.json` and `transactions.json`, it is
//! replaced as a whole, although most pin changes go to a journal instead. A stream exists exactly while its directory
//! has its final name, which the directory gets only after all of its contents are durable.

mod epochs;
mod pin_journal;
mod pins;
mod producer_fences;
mod retention;
mod transactions;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arrow::datatypes::SchemaRef;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::{error, warn};
use weir_service::log_throttle::LogThrottle;
use weir_types::error::Facts;
use weir_types::ids::{Epoch, PartitionId, PinHolder, ProducerId};
use weir_types::log_epochs::LogEpochs;
use weir_types::quota::{QuotaLevel, StreamUsage};
use weir_types::spelling::plural;
use weir_types::store::{PartitionInfo, Pin, RecordFormat, StreamInfo, StreamOptions, TruncateReport};
use weir_types::stream::{Offset, StreamCut, StreamName};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

pub(crate) use pins::Pins;
pub(crate) use producer_fences::Fences;
pub(crate) use transactions::Transactions;

use crate::config::StoreConfig;
use crate::disk::{Disk, corrupt, from_json, read_file, replace_file, to_json};
use crate::partition::{Partition, PartitionSetup};
use crate::quota::{QuotaLedger, StreamAccount};
use pins::about;
use weir_store_client::arrow_block::decode_schema;
use weir_store_client::block::RecordBlock;

/// The maximum number of partitions per stream.
pub(crate) const MAX_PARTITIONS: u32 = 1024;
/// The version of the file of a compacted stream. An earlier release would delete the newest records of its keys.
const VERSION_COMPACTED: u32 = 2;
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct StreamFile {
    version: u32,
    name: StreamName,
    created_at_ms: u64,
    options: StreamOptions,
}

impl StreamFile {
    fn write(dir: &Path, name: &StreamName, created_at: Millis, options: &StreamOptions) -> Result<()> {
        let version = if options.retention.compact { VERSION_COMPACTED } else { VERSION };
        let file = Self { version, name: name.clone(), created_at_ms: created_at.0, options: options.clone() };
        replace_file(&dir.join("stream.json"), &to_json(&file)?)
    }
}

pub(crate) struct StreamState {
    pub(crate) name: StreamName,
    options: RwLock<StreamOptions>,
    segment_bytes: Arc<AtomicU64>,
    pub(crate) created_at: Millis,
    pub(crate) dir: PathBuf,
    schema: Option<SchemaRef>,
    /// The partitions by id. One that could not be opened is represented by its error.
    partitions: Vec<Result<Arc<Partition>>>,
    epochs: BTreeMap<PartitionId, LogEpochs>,
    /// Bumped whenever a partition grows, and when the stream is deleted.
    pub(crate) tail: watch::Sender<u64>,
    deleted: AtomicBool,
    /// The pins. The lock is also held during truncation and deletion, so that no pin or reader group is created
    /// concurrently.
    pub(crate) pins: Mutex<Pins>,
    pub(crate) fences: Arc<Fences>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) account: Arc<StreamAccount>,
    retention_is_held: AtomicBool,
    /// Held during a round of compaction. It guards the throttle of its warnings.
    compacting: Mutex<LogThrottle>,
    /// Limits the rate of warnings about failed maintenance.
    log_throttle: Mutex<LogThrottle>,
}

fn partition_dir(dir: &Path, partition: u32) -> PathBuf {
    dir.join(format!("p-{partition:05}"))
}

/// Validates the options of a stream.
pub(crate) fn check_options(options: &StreamOptions) -> Result<()> {
    if !(1..=MAX_PARTITIONS).contains(&options.partitions) {
        return Err(Error::invalid(format!("a stream cannot have {} partitions", options.partitions))
            .with_hint(format!("Choose 1 to {MAX_PARTITIONS}.")));
    }
    if options.retention.compact && options.format == RecordFormat::Arrow {
        return Err(Error::invalid("a stream of Arrow rows cannot be compacted, because it stores no keys"));
    }
    match (options.format, &options.arrow_schema) {
        (RecordFormat::Arrow, Some(schema)) => decode_schema(schema).map(drop),
        (RecordFormat::Arrow, None) => Err(Error::invalid("a stream of Arrow rows needs a schema")),
        (RecordFormat::Bytes, None) => Ok(()),
        (RecordFormat::Bytes, Some(_)) => Err(Error::invalid("a stream of bytes records cannot have an Arrow schema")),
    }
}

impl StreamState {
    /// Writes the files of a new stream into the temporary directory `dir`.
    pub(crate) fn create(
        dir: &Path,
        name: &StreamName,
        options: &StreamOptions,
        now: Millis,
        config: &Arc<StoreConfig>,
        disk: &Arc<dyn Disk>,
    ) -> Result<()> {
        let (tail, _) = watch::channel(0);
        let fences = Fences::open(dir, config.max_producers_per_partition)?;
        let transactions = Transactions::open(dir)?;
        let surroundings = Surroundings {
            dir,
            name,
            options,
            config,
            disk,
            tail: &tail,
            fences: &fences,
            transactions: &transactions,
            account: &Arc::default(),
            segment_bytes: &Arc::default(),
        };
        for partition in 0..options.partitions {
            surroundings.of(partition).create()?;
        }
        StreamFile::write(dir, name, now, options)
    }

    /// Opens a stream. A damaged partition does not affect the others. A transient error, such as too many open files,
    /// fails the whole call, because the partition would otherwise keep that error permanently.
    pub(crate) fn open(dir: &Path, config: &Arc<StoreConfig>, disk: &Arc<dyn Disk>) -> Result<Self> {
        let path = dir.join("stream.json");
        let bytes = read_file(&path)?.ok_or_else(|| corrupt(&path, 0, "the file is missing"))?;
        let StreamFile { version, name, created_at_ms, options } = from_json(&path, &bytes)?;
        if ![VERSION, VERSION_COMPACTED].contains(&version) {
            return Err(corrupt(&path, 0, "the file has a version unknown to this build"));
        }
        let schema = options.arrow_schema.as_deref().map(decode_schema).transpose();
        let schema = schema.map_err(|error| corrupt(&path, 0, &error.to_string()))?;
        let pins = Pins::read(dir)?;
        let account = Arc::default();
        let segment_bytes = Arc::new(retention::segment_bytes(config.segment_bytes, options.retention).into());
        let (tail, _) = watch::channel(0);
        let fences = Fences::open(dir, config.max_producers_per_partition)?;
        let transactions = Transactions::open(dir)?;
        let surroundings = Surroundings {
            dir,
            name: &name,
            options: &options,
            config,
            disk,
            tail: &tail,
            fences: &fences,
            transactions: &transactions,
            account: &account,
            segment_bytes: &segment_bytes,
        };
        let open = |partition| {
            let opened = surroundings.of(partition).open().map(Arc::new);
            opened.inspect_err(|error| error!(stream = %name, partition, %error, "partition could not be opened"))
        };
        let partitions: Vec<_> = (0..options.partitions).map(open).collect();
        let mut faults = partitions.iter().filter_map(|partition| partition.as_ref().err());
        if let Some(passing) = faults.find(|fault| fault.code.is_retryable()) {
            return Err(passing.clone());
        }
        Ok(Self {
            partitions,
            epochs: epochs::read(dir)?,
            name,
            options: RwLock::new(options),
            segment_bytes,
            created_at: Millis(created_at_ms),
            dir: dir.to_owned(),
            schema,
            tail,
            deleted: AtomicBool::new(false),
            pins: Mutex::new(pins),
            fences,
            transactions,
            account,
            retention_is_held: AtomicBool::new(false),
            compacting: Mutex::default(),
            log_throttle: Mutex::default(),
        })
    }

    /// Starts to charge the stream at `levels`. Must be called before anything else can write to the stream.
    pub(crate) fn open_account(&self, ledger: &QuotaLedger, levels: Vec<QuotaLevel>) {
        let bytes = self.open_partitions().map(|partition| partition.bytes()).sum();
        self.account.open(ledger, levels, StreamUsage { partitions: self.options().partitions.into(), bytes });
    }

    pub(crate) fn options(&self) -> RwLockReadGuard<'_, StreamOptions> {
        self.options.read()
    }

    pub(crate) fn partition(&self, partition: PartitionId) -> Result<&Arc<Partition>> {
        self.check_there()?;
        match self.partitions.get(partition.0 as usize) {
            Some(Ok(partition)) => Ok(partition),
            Some(Err(error)) => Err(error.clone()),
            None => Err(Error::not_found(format!("stream {} has no partition {partition}", self.name))
                .with_detail(format!("it has {}, numbered from 0", plural(self.partitions.len(), "partition")))),
        }
    }

    /// Returns the partitions that were opened successfully.
    pub(crate) fn open_partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().filter_map(|partition| partition.as_ref().ok())
    }

    /// Rejects a block that does not match the stream's format or schema.
    pub(crate) fn check_block(&self, block: &RecordBlock) -> Result<()> {
        let format = self.options().format;
        if block.format() != format {
            return Err(Error::invalid(format!(
                "stream {} holds {format} records, but the block holds {} records",
                self.name,
                block.format()
            )));
        }
        self.schema.as_ref().map_or(Ok(()), |schema| weir_store_client::arrow_block::check_rows(block, schema))
    }

    fn check_there(&self) -> Result<()> {
        if self.deleted.load(Ordering::Acquire) {
            return Err(Error::not_found(format!("stream {} has been deleted", self.name)));
        }
        Ok(())
    }

    /// Returns a guard that prevents the stream from being deleted.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream has already been deleted.
    pub(crate) fn hold(&self) -> Result<MutexGuard<'_, Pins>> {
        let held = self.pins.lock();
        self.check_there()?;
        Ok(held)
    }

    pub(crate) fn mark_deleted(&self) {
        self.deleted.store(true, Ordering::Release);
        self.account.close();
        self.tail.send_modify(|growth| *growth += 1);
    }

    pub(crate) fn info(&self) -> StreamInfo {
        let describe = |(index, partition): (usize, &Result<Arc<Partition>>)| match partition {
            Ok(partition) => {
                let info = partition.info();
                PartitionInfo { epochs: self.epochs_of(info.partition).between(info.head, info.end), ..info }
            }
            Err(error) => PartitionInfo {
                partition: PartitionId(index as u32),
                head: Offset(0),
                end: Offset(0),
                stable_end: Offset(0),
                compacted_before: Offset(0),
                epochs: self.epochs_of(PartitionId(index as u32)),
                bytes: 0,
                segments: 0,
                max_event_time_ms: None,
                fault: Some(error.to_string()),
            },
        };
        let options = self.options().clone();
        StreamInfo {
            name: self.name.clone(),
            options,
            created_at_ms: self.created_at.0,
            partitions: self.partitions.iter().enumerate().map(describe).collect(),
        }
    }

    /// Rejects a cut that has unknown partitions, truncated offsets, or offsets past the end.
    pub(crate) fn check_cut(&self, cut: &StreamCut) -> Result<()> {
        for (id, offset) in &cut.0 {
            let partition = self.partition(*id)?;
            let head = partition.head();
            let end = partition.end();
            if *offset < head {
                return Err(Error::new(
                    Code::OffsetTruncated,
                    format!("partition {id} begins at {head}, not {offset}"),
                )
                .with_detail(format!("stream {}", self.name))
                .with_facts(Facts::OffsetTruncated { head }));
            }
            if *offset > end {
                return Err(Error::invalid(format!("partition {id} ends at {end}, before {offset}"))
                    .with_detail(format!("stream {}", self.name)));
            }
        }
        Ok(())
    }

    /// Makes the records before a cut durable. Otherwise a power failure could cause their offsets to be reused, and a
    /// reader that resumes from the cut would skip the new records.
    pub(crate) fn sync_before(&self, cut: &StreamCut) -> Result<()> {
        let mut kept = self.open_partitions().filter(|partition| cut.get(partition.id()).is_some());
        kept.try_for_each(|partition| partition.sync_seen())
    }

    /// Fences the lower epochs of the producers that `name` covers, and aborts their open transactions. None of their
    /// appends succeeds after this returns.
    pub(crate) fn fence(&self, name: &ProducerId, epoch: Epoch, now: Millis) -> Result<()> {
        self.fences.raise(name, epoch, now)?;
        // Wait until the appends that were admitted before the fence have been written or have failed.
        self.open_partitions().for_each(|partition| partition.wait_for_appends());
        self.abort_fenced(name, epoch, now)
    }

    /// Truncates the stream to `cut`. Fails if pins retain earlier records, unless `force` is set, which marks those
    /// pins as broken. They can be recognised even after a crash, because their cuts are before the head.
    pub(crate) fn truncate(&self, cut: &StreamCut, force: bool, now: Millis) -> Result<TruncateReport> {
        let mut pins = self.pins.lock();
        for (id, offset) in &cut.0 {
            let partition = self.partition(*id)?;
            let end = partition.end();
            if *offset > end {
                return Err(Error::invalid(format!("partition {id} ends at {end}, before {offset}")));
            }
            if let Some((transaction, first)) = self.undecided_before(partition, *offset) {
                let what = format!("transaction {transaction} has records before offset {offset} and is still pending");
                return Err(Error::new(Code::FailedPrecondition, what)
                    .with_detail(format!("in partition {id} they begin at {first}"))
                    .with_hint(
                        "Truncate only up to its first record, or end the transaction: `weir stream \
                         transactions` lists and aborts transactions.",
                    ));
            }
        }
        let overruns = |pin: &Pin| cut.0.iter().any(|(id, offset)| pin.cut.get(*id).is_some_and(|held| held < *offset));
        let overrun: Vec<&PinHolder> = pins.holding().filter(|pin| overruns(pin)).map(|pin| &pin.holder).collect();
        if let Some(first) = overrun.first().filter(|_| !force) {
            for holder in &overrun {
                warn!(stream = %self.name, %cut, %holder, snapshot = about(holder), "truncation refused: pinned");
            }
            let holders: Vec<_> = pins.holding().filter(|pin| overruns(pin)).map(Pin::describe_holder).collect();
            let what = format!("stream {} is pinned by {first} before this cut", self.name);
            return Err(Error::new(Code::FailedPrecondition, what)
                .with_detail(format!("blocking pins: {}", holders.join(", ")))
                .with_hint(
                    "Delete those snapshots or pins first, or use --force and lose the ability to restore them.",
                ));
        }
        let truncate = |(id, offset): (&PartitionId, &Offset)| self.partition(*id)?.truncate(*offset).map(drop);
        let truncated = cut.0.iter().map(truncate).fold(Ok(()), Result::and);
        let overrun = self.break_passed(&mut pins, now);
        truncated?;
        let heads = self.open_partitions().map(|partition| (partition.id(), partition.head())).collect();
        Ok(TruncateReport { heads: StreamCut(heads), overrun })
    }

    /// Logs a failed maintenance run, with throttling because every run fails on a full disk.
    pub(crate) fn note_maintenance(&self, now: Millis, done: &Result<()>) {
        let mut log_throttle = self.log_throttle.lock();
        match done {
            Ok(()) => *log_throttle = LogThrottle::default(),
            Err(error) if log_throttle.is_due(now) => {
                warn!(stream = %self.name, %error, "maintenance failed and will be retried")
            }
            Err(_) => {}
        }
    }
}

/// The configuration and dependencies that the partitions of a stream share.
struct Surroundings<'a> {
    dir: &'a Path,
    name: &'a StreamName,
    options: &'a StreamOptions,
    config: &'a Arc<StoreConfig>,
    disk: &'a Arc<dyn Disk>,
    tail: &'a watch::Sender<u64>,
    fences: &'a Arc<Fences>,
    transactions: &'a Arc<Transactions>,
    account: &'a Arc<StreamAccount>,
    segment_bytes: &'a Arc<AtomicU64>,
}

impl Surroundings<'_> {
    fn of(&self, partition: u32) -> PartitionSetup {
        PartitionSetup {
            stream: self.name.clone(),
            id: PartitionId(partition),
            dir: partition_dir(self.dir, partition),
            durability: self.options.durability,
            config: Arc::clone(self.config),
            segment_bytes: Arc::clone(self.segment_bytes),
            disk: Arc::clone(self.disk),
            tail: self.tail.clone(),
            fences: Arc::clone(self.fences),
            transactions: Arc::clone(self.transactions),
            account: Arc::clone(self.account),
        }
    }
}
