//! Appending from a source that can be read again, such as a file: nothing is lost and nothing is there twice, whoever is
//! killed meanwhile.
//!
//! The store remembers how far the source has been appended in the very step that shows its records: the position is the
//! mark of the producer's last committed transaction, whose outcome is kept until there is a later one, for 90 days at
//! most.

use std::future::Future;
use std::time::{SystemTime, UNIX_EPOCH};

use tracing::{debug, warn};
use weir_types::backoff::Backoff;
use weir_types::error::Facts;
use weir_types::ids::{Epoch, ProducerId, TransactionId};
use weir_types::store::{FamilyDecision, TransactionInfo, TransactionSpec, TransactionState};
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use crate::{LiveTransaction, Producer, ProducerOptions, StoreClient};

/// An open transaction that nobody renews for so long is aborted; until then committed readers wait.
const LEASE_MS: u64 = 60_000;

/// A producer that goes on where its predecessor of the same name was.
pub struct ResumableProducer {
    client: StoreClient,
    stream: StreamName,
    name: ProducerId,
    epoch: Epoch,
    producer: Producer,
    open: Option<LiveTransaction>,
    begun: u64,
    position: u64,
    /// Committed ones whose outcomes the store still remembers, oldest first; the last one holds the position.
    remembered: Vec<TransactionId>,
}

impl ResumableProducer {
    /// Takes over from whoever had the name: that one can append and commit no more, and what it has left undone is given up.
    /// While the store does not answer, this waits.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a name with a dot, which would be one of a family; `FENCED` if somebody takes over from this one
    /// meanwhile; `NOT_FOUND` for the stream.
    pub async fn open(client: &StoreClient, stream: &StreamName, name: ProducerId) -> Result<Self> {
        if name.as_str().contains('.') {
            return Err(Error::invalid(format!("{name} is not a valid name for a resumable producer"))
                .with_hint("Use a name without dots."));
        }
        let last = committed(client, stream, &name).await?.last().map_or(Epoch(0), |known| known.spec.epoch);
        let epoch = take_over(client, stream, &name, last).await?;
        // What the predecessor had committed by then counts; it commits nothing more.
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

    /// How far the producer of this name has got; 0 if there was none within 90 days.
    ///
    /// # Errors
    /// `NOT_FOUND` for the stream.
    pub async fn position_of(client: &StoreClient, stream: &StreamName, name: &ProducerId) -> Result<u64> {
        Ok(committed(client, stream, name).await?.last().and_then(|known| known.mark).unwrap_or_default())
    }

    /// How far the source has been appended, as last given to [`ResumableProducer::commit`] by this one or a predecessor.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds a record, which nobody sees before it is committed.
    ///
    /// # Errors
    /// As [`Producer::send`]; `FENCED` if somebody has taken over; `UNAVAILABLE` if what was sent since the last commit
    /// is lost though nobody has: a new producer of the name can send it again.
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

    /// Shows all that was sent since the last commit, and remembers how far the source has been appended: both or neither.
    /// The position may also go back, as when the source begins anew.
    ///
    /// # Errors
    /// As [`ResumableProducer::send`]; `RESOURCE_EXHAUSTED` for a full disk. A new producer of the name finds out how
    /// far this one got.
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

    /// If the transaction is over, or has lost records, somebody has taken over, or its lease ran out while the store
    /// could not be reached: that is worth another try.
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

/// Fences off whoever had the name, and aborts what they have left: with an epoch above theirs, whatever their clock said.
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

/// Two that are started at once must not have one epoch: the store would take the blocks of one for those of the other.
/// Milliseconds are too long for that. Above that of a clock that was ahead, the microseconds of this second tell them apart.
fn epoch_above(last: Epoch, now_us: u64) -> Epoch {
    if now_us > last.0 { Epoch(now_us) } else { Epoch(last.0.saturating_add(1 + now_us % 1_000_000)) }
}

fn now_us() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or_default()
}

/// What the store remembers of a producer's committed transactions, oldest first.
async fn committed(client: &StoreClient, stream: &StreamName, name: &ProducerId) -> Result<Vec<TransactionInfo>> {
    let mut known = patiently(stream, || client.transactions(stream)).await?;
    known.retain(|known| known.spec.producer == *name && known.state == TransactionState::Committed);
    Ok(known)
}

/// Asks until the store answers. All that is asked here may be asked twice.
///
/// # Errors
/// What the store has answered.
pub async fn patiently<T, F: Future<Output = Result<T>>>(
    stream: &StreamName,
    mut call: impl FnMut() -> F,
) -> Result<T> {
    let mut backoff = Backoff::default();
    loop {
        match call().await {
            Err(error) if error.code.is_retryable() => {
                let pause = backoff.failed();
                if backoff.is_news() {
                    warn!(%stream, %error, "the stream store is not responding, retrying");
                }
                tokio::time::sleep(pause).await;
            }
            answered => return answered,
        }
    }
}
