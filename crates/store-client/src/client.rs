//! The connection to a store, and the calls about streams, their pins and their blocks.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use weir_net::{Channel, Credentials, Dial, Whom};
use weir_proto::convert::store::{cut_to_pb, format_to_pb, list_from_pb};
use weir_proto::list::List;
use weir_proto::pb::access::v1::Keyring;
use weir_proto::pb::access::v1::keyrings_client::KeyringsClient;
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::streams_client::StreamsClient;
use weir_proto::{from_status, pb::common::v1 as common};
use weir_types::backoff::Backoff;
use weir_types::ids::{ClusterId, Epoch, PartitionId, PinHolder, ProducerId, StoreId, Term};
use weir_types::store::{
    Appended, Pin, PinHold, ProducerStamp, StoreAddress, StreamInfo, StreamOptions, TruncateReport,
};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::block::RecordBlock;
use crate::wire::{
    CLUSTER_HEADER, CONNECTION_WINDOW_BYTES, MAX_MESSAGE_BYTES, STORE_HEADER, STREAM_WINDOW_BYTES, TERM_HEADER,
};

/// Short calls are answered within this time or fail with `TIMEOUT`.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// No stream can have this scope: all that is asked for is an answer.
const NO_SCOPE: &str = ".ready";

/// A connection to a store, made when it is first used.
#[derive(Clone, Debug)]
pub struct StoreClient {
    dial: Dial,
    pub(crate) channel: Channel,
    pub(crate) authority: Authority,
}

/// In whose name calls are made, and for which store: metadata that the store looks at.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authority(Vec<(&'static str, AsciiMetadataValue)>);

/// A channel whose calls say so.
pub(crate) type Calls = InterceptedService<Channel, Authority>;

impl Interceptor for Authority {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        for (name, value) in &self.0 {
            request.metadata_mut().insert(*name, value.clone());
        }
        Ok(request)
    }
}

impl StoreClient {
    /// A client for the store at `address`: `host:port`, or a URI.
    ///
    /// Nothing is connected yet, but this must be called within a tokio runtime.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the address is malformed.
    pub fn connect(address: &str) -> Result<Self> {
        Self::connect_as(address, Credentials::own())
    }

    /// The same with other credentials than those of this process.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the address is malformed.
    pub fn connect_as(address: &str, credentials: Credentials) -> Result<Self> {
        let dial = Dial::new(Whom::STORE, address)?
            .credentials(credentials)
            .keepalive(Duration::from_secs(10), Duration::from_secs(20))
            .windows(STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES);
        Ok(Self { channel: dial.lazy(), dial, authority: Authority::default() })
    }

    /// A client for the streams of a job: see [`StoreClient::connect`] and [`StoreClient::only`].
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the address is malformed.
    pub fn of(address: &StoreAddress) -> Result<Self> {
        let credentials = match &address.token {
            Some(token) => Credentials::own().with_token(token.reveal())?,
            None => Credentials::own(),
        };
        Self::connect_as(&address.address, credentials)?.only(address.id.as_ref())
    }

    /// A client for this store only: another one that answers in its place refuses every call as `UNAVAILABLE`. One that was
    /// started where nothing is mounted has no streams, and that says nothing of the streams of another. With none, whichever
    /// store answers is right.
    ///
    /// # Errors
    /// None for an id that is valid; the check of the metadata is passed on.
    pub fn only(&self, store: Option<&StoreId>) -> Result<Self> {
        self.saying(store.map(|store| (STORE_HEADER, store.to_string())))
    }

    /// A client whose commands are those of a cluster's leader: the store refuses them as `FENCED` once it has taken one of a
    /// leader of a higher term.
    ///
    /// # Errors
    /// None for an id that is valid; the check of the metadata is passed on.
    pub fn leading(&self, cluster: &ClusterId, term: Term) -> Result<Self> {
        self.saying([(CLUSTER_HEADER, cluster.to_string()), (TERM_HEADER, term.0.to_string())])
    }

    /// A client that says more with every call; what is said last under a name counts.
    fn saying(&self, more: impl IntoIterator<Item = (&'static str, String)>) -> Result<Self> {
        let mut client = self.clone();
        for (name, text) in more {
            let value = text.parse::<AsciiMetadataValue>();
            let value =
                value.map_err(|_| Error::invalid(format!("{text:?} cannot be sent to a store in a request header")))?;
            client.authority.0.push((name, value));
        }
        Ok(client)
    }

    /// A client with a connection of its own, so that bulk data on one does not hold up the other.
    pub(crate) fn separate(&self) -> Self {
        Self { channel: self.dial.lazy(), ..self.clone() }
    }

    pub(crate) fn streams(&self) -> StreamsClient<Calls> {
        StreamsClient::new(Calls::new(self.channel.clone(), self.authority.clone()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Tells the store who may come in, as a leading JobManager does.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` for others; `FENCED`, `UNAVAILABLE`.
    pub async fn set_keyring(&self, json: String) -> Result<()> {
        let mut keyrings = KeyringsClient::new(Calls::new(self.channel.clone(), self.authority.clone()));
        call(keyrings.set_keyring(Keyring { json })).await.map(drop)
    }

    /// Waits until the store answers, for `patience` at most.
    ///
    /// # Errors
    /// `UNAVAILABLE` if it does not.
    pub async fn wait_ready(&self, patience: Duration) -> Result<()> {
        let deadline = tokio::time::Instant::now() + patience;
        let mut backoff = Backoff::default();
        loop {
            match self.list_streams(Some(NO_SCOPE)).await {
                Err(error) if error.code.is_retryable() && tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep_until(deadline.min(tokio::time::Instant::now() + backoff.failed())).await;
                }
                answered => return answered.map(drop),
            }
        }
    }

    /// Makes a stream. With `if_not_exists`, one that was made with the same options is fine.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, `INVALID_ARGUMENT`.
    pub async fn create_stream(
        &self,
        name: &StreamName,
        options: &StreamOptions,
        if_not_exists: bool,
    ) -> Result<StreamInfo> {
        let request =
            pb::CreateStreamRequest { stream: name.to_string(), options: Some(options.into()), if_not_exists };
        call(self.streams().create_stream(request)).await?.try_into()
    }

    /// Deletes a stream with everything in it.
    ///
    /// # Errors
    /// `NOT_FOUND`; `FAILED_PRECONDITION` if pins or groups hold it and `force` is not given.
    pub async fn delete_stream(&self, name: &StreamName, force: bool) -> Result<()> {
        let request = pb::DeleteStreamRequest { stream: name.to_string(), force };
        call(self.streams().delete_stream(request)).await.map(drop)
    }

    /// All streams, or those of one scope; one that the store could not open is its error.
    ///
    /// # Errors
    /// `UNAVAILABLE`.
    pub async fn list_streams(&self, scope: Option<&str>) -> Result<BTreeMap<StreamName, Result<StreamInfo>>> {
        let request = pb::ListStreamsRequest { scope: scope.map(str::to_owned) };
        list_from_pb(
            listed(self.streams().list_streams_in_parts(request.clone()), self.streams().list_streams(request)).await?,
        )
    }

    /// Which store answers; none, if it is of an older build or has no id.
    ///
    /// # Errors
    /// `UNAVAILABLE`.
    pub async fn identity(&self) -> Result<Option<StoreId>> {
        let nothing = pb::ListStreamsRequest { scope: Some(NO_SCOPE.to_owned()) };
        call(self.streams().list_streams(nothing)).await?.store.map(StoreId::new).transpose()
    }

    /// One stream, with the head and end of every partition as of now.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn describe_stream(&self, name: &StreamName) -> Result<StreamInfo> {
        call(self.streams().describe_stream(stream_ref(name))).await?.try_into()
    }

    /// Appends one block and waits until it is durable. For more than a few blocks use a [`Producer`](crate::Producer): it batches,
    /// keeps several blocks under way, and retries.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection was lost: without a stamp the block may or may not have been appended then, with
    /// one it can be sent again. `SEQUENCE_GAP`, `FENCED`, `RESOURCE_EXHAUSTED` (full disk), `NOT_FOUND`.
    pub async fn append(
        &self,
        name: &StreamName,
        partition: PartitionId,
        block: &RecordBlock,
        producer: Option<&ProducerStamp>,
    ) -> Result<Appended> {
        let (sender, requests) = mpsc::channel(1);
        // There is room for one.
        let _ = sender.try_send(append_request(0, name, partition, block, producer));
        let mut replies = call(self.streams().append(ReceiverStream::new(requests))).await?;
        match replies.message().await.map_err(|status| from_status(&status))? {
            Some(reply) => append_result(reply),
            None => Err(Error::unavailable("the store closed the connection before it answered")),
        }
    }

    /// Makes everything before `cut` unreadable and frees whole segments; partitions that the cut leaves out stay.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` naming the holders of pins in the way, unless `force` is given: then the report has them.
    pub async fn truncate(&self, name: &StreamName, cut: &StreamCut, force: bool) -> Result<TruncateReport> {
        let request = pb::TruncateRequest { stream: name.to_string(), cut: cut_to_pb(cut), force };
        call(self.streams().truncate(request)).await?.try_into()
    }

    /// Fences off lower epochs of `producer` and of all producers whose names begin with it and a dot: once this has
    /// returned, no partition of the stream takes their appends any more.
    ///
    /// # Errors
    /// `FENCED` if a higher epoch was fenced for; `NOT_FOUND`, `UNAVAILABLE`.
    pub async fn fence_producers(&self, name: &StreamName, producer: &ProducerId, epoch: Epoch) -> Result<()> {
        let request =
            pb::FenceProducersRequest { stream: name.to_string(), producer: producer.to_string(), epoch: epoch.0 };
        call(self.streams().fence_producers(request)).await.map(drop)
    }

    /// Holds the stream at `cut` until [`StoreClient::unpin`]. A holder has one pin per stream; pinning again moves it.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if the cut lies before the head, `INVALID_ARGUMENT` if past the end, `NOT_FOUND`.
    pub async fn pin(&self, name: &StreamName, holder: &PinHolder, cut: &StreamCut) -> Result<Pin> {
        let request =
            pb::CreatePinRequest { stream: name.to_string(), holder: holder.to_string(), cut: cut_to_pb(cut) };
        call(self.streams().create_pin(request)).await?.try_into()
    }

    /// Drops the holder's pin; none is fine.
    ///
    /// # Errors
    /// `NOT_FOUND` for the stream.
    pub async fn unpin(&self, name: &StreamName, holder: &PinHolder) -> Result<()> {
        let request = pb::DeletePinRequest { stream: name.to_string(), holder: holder.to_string() };
        call(self.streams().delete_pin(request)).await.map(drop)
    }

    /// The stream's pins, by holder.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn pins(&self, name: &StreamName) -> Result<Vec<Pin>> {
        Ok(self.holds(name).await?.into_iter().map(|(pin, _)| pin).collect())
    }

    /// The stream's pins, by holder, with what each keeps from being deleted.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn holds(&self, name: &StreamName) -> Result<Vec<(Pin, PinHold)>> {
        let pb::ListPinsReply { pins, holds } =
            listed(self.streams().list_pins_in_parts(stream_ref(name)), self.streams().list_pins(stream_ref(name)))
                .await?;
        let holds = holds.into_iter().map(PinHold::from).chain(std::iter::repeat(PinHold::default()));
        pins.into_iter().zip(holds).map(|(pin, hold)| Ok((pin.try_into()?, hold))).collect()
    }

    /// Pins of all streams that forced truncations have passed and whose holders have not dropped them.
    ///
    /// # Errors
    /// If the store does not answer.
    pub async fn broken_pins(&self) -> Result<Vec<(StreamName, Pin)>> {
        let reply = listed(
            self.streams().list_broken_pins_in_parts(pb::Empty {}),
            self.streams().list_broken_pins(pb::Empty {}),
        )
        .await?;
        let pin = |found: pb::StreamPin| {
            let pin = found.pin.ok_or_else(|| Error::internal("the store's reply has a pin entry without a pin"))?;
            Ok((found.stream.parse()?, pin.try_into()?))
        };
        reply.pins.into_iter().map(pin).collect()
    }
}

pub(crate) fn stream_ref(name: &StreamName) -> pb::StreamRef {
    pb::StreamRef { stream: name.to_string() }
}

/// A list that may be longer than a message; a store of an earlier release has all of it in one. Boxed, as two calls are large.
pub(crate) fn listed<'a, L: List + Send + 'a>(
    in_parts: impl Future<Output = Result<tonic::Response<Streaming<L>>, tonic::Status>> + Send + 'a,
    whole: impl Future<Output = Result<tonic::Response<L>, tonic::Status>> + Send + 'a,
) -> BoxFuture<'a, Result<L>> {
    let parts = async {
        let mut parts = in_parts.await?.into_inner();
        let mut list = L::default();
        while let Some(part) = parts.message().await? {
            list.extend(part);
        }
        Ok(tonic::Response::new(list))
    };
    Box::pin(call(async {
        match parts.await {
            Err(status) if tonic::Status::code(&status) == tonic::Code::Unimplemented => whole.await,
            listed => listed,
        }
    }))
}

/// One short call: its answer, or the error that the store meant.
pub(crate) async fn call<T>(response: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T> {
    match tokio::time::timeout(CALL_TIMEOUT, response).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(from_status(&status)),
        Err(_) => Err(Error::new(weir_types::Code::Timeout, "the store did not answer in time")),
    }
}

pub(crate) fn append_request(
    request: u64,
    stream: &StreamName,
    partition: PartitionId,
    block: &RecordBlock,
    producer: Option<&ProducerStamp>,
) -> pb::AppendRequest {
    pb::AppendRequest {
        request,
        stream: stream.to_string(),
        partition: partition.0,
        producer: producer.map(Into::into),
        format: format_to_pb(block.format()).into(),
        record_count: block.record_count(),
        max_event_time_ms: block.max_event_time_ms(),
        crc32c: block.crc(),
        payload: block.payload().clone(),
    }
}

pub(crate) fn append_result(reply: pb::AppendReply) -> Result<Appended> {
    use prost::Message;
    match reply.result {
        Some(pb::append_reply::Result::Done(done)) => Ok(done.into()),
        Some(pb::append_reply::Result::Error(bytes)) => Err(common::Error::decode(bytes)
            .map_or_else(|_| Error::internal("the store's error could not be decoded"), Into::into)),
        None => Err(Error::internal("the store's reply is empty")),
    }
}
