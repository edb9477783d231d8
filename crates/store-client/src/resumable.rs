//! Appends records exactly once from a replayable source, such as a file, even if the producer or the store crashes.
//!
//! The store records the source position in the same atomic step that makes the records visible: the position is the
//! mark of the producer's last committed transaction. The store keeps that transaction's outcome until a later one
//! commits, for at most 90 days.

use std::future::Future;
use std::time::{SystemTime, UNIX_EPOCH};

use tracing::{Instrument, debug, warn_span};
use weir_net::outbound::Retry;
use weir_types::error::Facts;
use weir_types::ids::{Epoch, ProducerId, TransactionId};
use weir_types::store::{FamilyDecision, TransactionInfo, TransactionSpec, TransactionState};
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use crate::{LiveTransaction, Producer, ProducerOptions, StoreClient};

/// The time after which the store aborts an open transaction that is not renewed. Until then, the transaction blocks
/// readers with committed isolation.
const LEASE_MS: u64 = 60_000;

/// A producer that resumes from the position committed by the previous producer with the same name.
pub struct ResumableProducer {
    client: StoreClient,
    stream: StreamName,
    name: ProducerId,
    epoch: Epoch,
    producer: Producer,
    open: Option<LiveTransaction>,
    begun: u64,
    position: u64,
    /// The committed transactions whose outcomes the store still retains, oldest first. The last one holds the
    /// position.
    remembered: Vec<TransactionId>,
}

impl ResumableProducer {
    /// Opens the producer. Any previous producer with this name is fenced, and its uncommitted transactions are
    /// aborted. Waits while the store is unavailable.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the name contains a dot, which denotes a member of a producer family; `FENCED` if another
    /// producer takes over concurrently; `NOT_FOUND` if the stream does not exist.
    pub async fn open(client: &StoreClient, stream: &StreamName, name: ProducerId) -> Result<Self> {
        if name.as_str().contains('.') {
            return Err(Error::invalid(format!("{name} is not a valid name for a resumable producer"))
                .with_hint("Use a name without dots."));
        }
        let last = committed(client, stream, &name).await?.last().map_or(Epoch(0), |known| known.spec.epoch);
        let epoch = take_over(client, stream, &name, last).await?;
        // List again: the predecessor may have committed before it was fenced, but it cannot commit any more.
        let committed = committed(client, stream, &name).await?;
        let options = ProducerOptions { id: Some(name.clone()), epoch, ..ProducerOptions::default() };
        let producer = patiently(stream, || Producer::open(client, stream, options.clone())).await?;
        Ok(Self {
            client: client.clone(),
            stream: stream.clone(),
            name,
            epoch,
            producer,
            open: None,
            begun: 0,
            position: committed.last().and_then(|known| known.mark).unwrap_or_default(),
            remembered: committed.into_iter().map(|known| known.spec.id).collect(),
        })
    }

    /// Returns the committed position of the producer `name`, or 0 if it has not committed in the last 90 days.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub async fn position_of(client: &StoreClient, stream: &StreamName, name: &ProducerId) -> Result<u64> {
        Ok(committed(client, stream, name).await?.last().and_then(|known| known.mark).unwrap_or_default())
    }

    /// Returns the source position that this producer or a predecessor last passed to [`ResumableProducer::commit`].
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds a record, which becomes visible at the next commit.
    ///
    /// # Errors
    /// Those of [`Producer::send`]; `FENCED` if another producer has taken over; `UNAVAILABLE` if the records since the
    /// last commit were lost without a takeover. In that case, a new producer with the same name can resend them.
    pub async fn send(&mut self, key: Option<&[u8]>, value: &[u8], event_time_ms: Option<i64>) -> Result<()> {
        match self.add(key, value, event_time_ms).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.explain(error).await),
        }
    }

    async fn add(&mut self, key: Option<&[u8]>, value: &[u8], event_time_ms: Option<i64>) -> Result<()> {
        if self.open.is_none() {
            self.begin().await?;
        }
        self.producer.send(key, value, event_time_ms).await
    }

    async fn begin(&mut self) -> Result<()> {
        let id = TransactionId::new(format!("{}.{}.{}", self.name, self.epoch, self.begun))?;
        self.begun += 1;
        let spec = TransactionSpec { id, producer: self.name.clone(), epoch: self.epoch, lease_ms: LEASE_MS };
        let begin = || LiveTransaction::begin(&self.client, &self.stream, &spec);
        let live = patiently(&self.stream, begin).await?;
        self.producer.enter_transaction(Some(live.number())).await?;
        self.open = Some(live);
        Ok(())
    }

    /// Atomically commits the records sent since the last commit and stores the source `position`. The position may
    /// decrease, for example when the source restarts from its beginning.
    ///
    /// # Errors
    /// Those of [`ResumableProducer::send`]; `RESOURCE_EXHAUSTED` if the disk is full. After an error, open a new
    /// producer with the same name to find the committed position.
    pub async fn commit(&mut self, position: u64) -> Result<()> {
        match self.show(position).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.explain(error).await),
        }
    }

    async fn show(&mut self, position: u64) -> Result<()> {
        if self.open.is_none() && position != self.position {
            self.begin().await?;
        }
        let Some(live) = &self.open else { return Ok(()) };
        let client = &self.client;
        let stream = &self.stream;
        let id = live.id().clone();
        let ends = self.producer.flush().await?;
        patiently(stream, || client.prepare_transaction(stream, &id, &ends, Some(position))).await?;
        patiently(stream, || client.commit_transactions(stream, std::slice::from_ref(&id))).await?;
        match client.acknowledge_transactions(stream, &self.remembered).await {
            Ok(()) => self.remembered.clear(),
            Err(error) => debug!(%stream, %error, "could not acknowledge transactions, retrying at the next commit"),
        }
        self.remembered.push(id);
        self.position = position;
        self.open = None;
        Ok(())
    }

    /// Determines why the transaction has ended or lost records. Returns `FENCED` if another producer has taken over.
    /// Otherwise the lease expired while the store was unreachable, and the result is a retryable error.
    async fn explain(&self, error: Error) -> Error {
        let of_transactions = [Code::FailedPrecondition, Code::NotFound, Code::AlreadyExists, Code::SequenceGap];
        if !of_transactions.contains(&error.code) {
            return error;
        }
        let fence = || self.client.fence_producers(&self.stream, &self.name, self.epoch);
        match patiently(&self.stream, fence).await {
            Ok(()) => Error::unavailable("the records since the last commit have to be appended again")
                .with_detail(error.to_string())
                .with_hint("Restart the producer: it resumes from its last commit."),
            Err(fenced) => fenced,
        }
    }
}

/// Fences earlier producers named `name` and aborts their undecided transactions. Returns an epoch above theirs, even
/// if their clocks were ahead.
async fn take_over(client: &StoreClient, stream: &StreamName, name: &ProducerId, mut last: Epoch) -> Result<Epoch> {
    loop {
        let epoch = epoch_above(last, now_us());
        let takeover = FamilyDecision { family: name.clone(), commit: None, below: Some(epoch) };
        match patiently(stream, || client.decide_family(stream, &takeover)).await {
            Ok(_) => return Ok(epoch),
            Err(error) => match error.facts.as_deref() {
                Some(Facts::Fenced { below }) if *below > last => last = *below,
                _ => return Err(error),
            },
        }
    }
}

/// Returns an epoch greater than `last`, normally the current time in microseconds.
///
/// Producers that start concurrently need distinct epochs, or the store would mistake one's blocks for the other's;
/// milliseconds are too coarse for that. If `last` came from a clock that was ahead, the microseconds within the
/// current second are added to it to keep the epochs distinct.
fn epoch_above(last: Epoch, now_us: u64) -> Epoch {
    if now_us > last.0 { Epoch(now_us) } else { Epoch(last.0.saturating_add(1 + now_us % 1_000_000)) }
}

fn now_us() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or_default()
}

/// Returns the producer's committed transactions that the store still retains, oldest first.
async fn committed(client: &StoreClient, stream: &StreamName, name: &ProducerId) -> Result<Vec<TransactionInfo>> {
    let mut known = patiently(stream, || client.transactions(stream)).await?;
    known.retain(|known| known.spec.producer == *name && known.state == TransactionState::Committed);
    Ok(known)
}

/// Retries `call` with backoff until the store responds. The call must be idempotent.
///
/// # Errors
/// The first error that is not retryable.
pub async fn patiently<T, F: Future<Output = Result<T>>>(stream: &StreamName, call: impl FnMut() -> F) -> Result<T> {
    let retry = Retry::with_warning("the stream store is not responding, retrying");
    retry.run(call).instrument(warn_span!("request", %stream)).await
}
