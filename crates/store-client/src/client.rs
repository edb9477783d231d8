//! The connection to a stream store, and the RPCs for streams, pins and single appends.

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
use weir_net::outbound::Retry;
use weir_net::{Channel, Credentials, Dial, Whom};
use weir_proto::convert::store::{cut_to_pb, format_to_pb, list_from_pb};
use weir_proto::list::List;
use weir_proto::pb::access::v1::Keyring;
use weir_proto::pb::access::v1::keyrings_client::KeyringsClient;
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::quotas_client::QuotasClient;
use weir_proto::pb::store::v1::streams_client::StreamsClient;
use weir_proto::{from_status, pb::common::v1 as common};
use weir_types::ids::{ClusterId, Epoch, PartitionId, PinHolder, ProducerId, StoreId, Term};
use weir_types::quota::{QuotaLevel, Quotas, StreamUsage};
use weir_types::store::{
    Appended, Pin, PinHold, ProducerStamp, Retention, StoreAddress, StreamInfo, StreamOptions, TruncateReport,
};
use weir_types::stream::{StreamCut, StreamName};
use weir_types::{Error, Result};

use crate::block::RecordBlock;
use crate::wire::{
    CLUSTER_HEADER, CONNECTION_WINDOW_BYTES, MAX_MESSAGE_BYTES, STORE_HEADER, STREAM_WINDOW_BYTES, TERM_HEADER,
};

/// The deadline for short calls, after which they fail with `TIMEOUT`.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A scope that no stream can have. Listing it probes the store without returning any streams.
const NO_SCOPE: &str = ".ready";

/// A client of a stream store. It connects on first use.
#[derive(Clone, Debug)]
pub struct StoreClient {
    dial: Dial,
    pub(crate) channel: Channel,
    pub(crate) authority: Authority,
}

/// Request metadata that identifies the calling leader and the expected store. The store checks it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authority(Vec<(&'static str, AsciiMetadataValue)>);

/// A channel that attaches the [`Authority`] metadata to every call.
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
    /// Creates a client for the store at `address`, which is `host:port` or a URI.
    ///
    /// The client connects lazily, but must be created within a tokio runtime.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the address is malformed.
    pub fn connect(address: &str) -> Result<Self> {
        Self::connect_as(address, Credentials::own())
    }

    /// Like [`StoreClient::connect`], but uses `credentials` instead of the credentials of this process.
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

    /// Creates a client for the store that holds a job's streams. See [`StoreClient::connect`] and
    /// [`StoreClient::only`].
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

    /// Returns a client that is bound to the id `store`. Any other store at the same address rejects its calls with
    /// `UNAVAILABLE`. Otherwise, a store that was started without its volume mounted would make all streams appear
    /// deleted. `None` adds no restriction.
    ///
    /// # Errors
    /// Fails if the id cannot be sent as request metadata, which never happens for a valid id.
    pub fn only(&self, store: Option<&StoreId>) -> Result<Self> {
        self.saying(store.map(|store| (STORE_HEADER, store.to_string())))
    }

    /// Returns a client that sends commands as the leader of `cluster` in `term`. The store rejects them with `FENCED`
    /// once it has accepted a command with a higher term.
    ///
    /// # Errors
    /// Fails if the id cannot be sent as request metadata, which never happens for a valid id.
    pub fn leading(&self, cluster: &ClusterId, term: Term) -> Result<Self> {
        self.saying([(CLUSTER_HEADER, cluster.to_string()), (TERM_HEADER, term.0.to_string())])
    }

    /// Returns a client that shares this one's connection and sends the header `authorization` with every call. The
    /// store then grants only the rights of that token, whichever certificate the connection has.
    #[must_use]
    pub fn on_behalf_of(&self, authorization: AsciiMetadataValue) -> Self {
        let mut client = self.clone();
        client.authority.0.push(("authorization", authorization));
        client
    }

    /// Returns a client that adds `more` to the metadata of every call. The last value for a name wins.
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

    /// Returns a client with its own connection, so that bulk data on one connection does not delay calls on the other.
    pub(crate) fn separate(&self) -> Self {
        Self { channel: self.dial.lazy(), ..self.clone() }
    }

    pub(crate) fn streams(&self) -> StreamsClient<Calls> {
        StreamsClient::new(Calls::new(self.channel.clone(), self.authority.clone()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Sends the store the keyring with which it authenticates clients. The leading JobManager calls this.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` for other callers; `FENCED`, `UNAVAILABLE`.
    pub async fn set_keyring(&self, json: String) -> Result<()> {
        let mut keyrings = KeyringsClient::new(Calls::new(self.channel.clone(), self.authority.clone()));
        call(keyrings.set_keyring(Keyring { json })).await.map(drop)
    }

    /// Replaces the store's limits on streams, and returns the usage of each level that has streams. The leading
    /// JobManager calls this.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` for other callers; `FENCED`, `UNAVAILABLE`.
    pub async fn sync_quotas(&self, quotas: &Quotas) -> Result<BTreeMap<QuotaLevel, StreamUsage>> {
        let json = serde_json::to_string(quotas)
            .map_err(|error| Error::internal("could not encode the quotas").with_detail(error.to_string()))?;
        self.exchange_quotas(pb::SyncQuotasRequest { json, is_read_only: false }).await
    }

    /// Returns the usage of each level that has streams.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` unless the caller is a JobManager; `UNAVAILABLE`.
    pub async fn quota_usage(&self) -> Result<BTreeMap<QuotaLevel, StreamUsage>> {
        self.exchange_quotas(pb::SyncQuotasRequest { json: String::new(), is_read_only: true }).await
    }

    async fn exchange_quotas(&self, request: pb::SyncQuotasRequest) -> Result<BTreeMap<QuotaLevel, StreamUsage>> {
        let mut client = QuotasClient::new(Calls::new(self.channel.clone(), self.authority.clone()));
        let reply = call(client.sync_quotas(request)).await?;
        reply
            .usage
            .into_iter()
            .map(|(level, pb::StreamUsage { partitions, bytes })| {
                Ok((level.parse()?, StreamUsage { partitions, bytes }))
            })
            .collect()
    }

    /// Waits up to `patience` for the store to respond.
    ///
    /// # Errors
    /// `UNAVAILABLE` if it does not.
    pub async fn wait_ready(&self, patience: Duration) -> Result<()> {
        let deadline = tokio::time::Instant::now() + patience;
        Retry::default().until(deadline).run(|| self.list_streams(Some(NO_SCOPE))).await.map(drop)
    }

    /// Creates a stream. With `if_not_exists`, also succeeds if the stream already exists with the same options.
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

    /// Deletes a stream and all its data.
    ///
    /// # Errors
    /// `NOT_FOUND`; `FAILED_PRECONDITION` if the stream has pins or reader groups and `force` is not set.
    pub async fn delete_stream(&self, name: &StreamName, force: bool) -> Result<()> {
        let request = pb::DeleteStreamRequest { stream: name.to_string(), force };
        call(self.streams().delete_stream(request)).await.map(drop)
    }

    /// Lists all streams, or those in `scope`. A stream that the store could not open is listed with its error.
    ///
    /// # Errors
    /// `UNAVAILABLE`.
    pub async fn list_streams(&self, scope: Option<&str>) -> Result<BTreeMap<StreamName, Result<StreamInfo>>> {
        let request = pb::ListStreamsRequest { scope: scope.map(str::to_owned) };
        list_from_pb(
            listed(self.streams().list_streams_in_parts(request.clone()), self.streams().list_streams(request)).await?,
        )
    }

    /// Returns the store's id, or `None` if the store runs an older release or has no id.
    ///
    /// # Errors
    /// `UNAVAILABLE`.
    pub async fn identity(&self) -> Result<Option<StoreId>> {
        let nothing = pb::ListStreamsRequest { scope: Some(NO_SCOPE.to_owned()) };
        call(self.streams().list_streams(nothing)).await?.store.map(StoreId::new).transpose()
    }

    /// Describes a stream, including the current head and end of every partition.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn describe_stream(&self, name: &StreamName) -> Result<StreamInfo> {
        call(self.streams().describe_stream(stream_ref(name))).await?.try_into()
    }

    /// Appends one block and waits until it is durable. For more than a few blocks, use a
    /// [`Producer`](crate::Producer), which batches, keeps several blocks in flight, and retries.
    ///
    /// # Errors
    /// - `UNAVAILABLE` if the connection was lost. The block may or may not have been appended, and is safe to resend
    ///   only if it has a producer stamp.
    /// - `SEQUENCE_GAP`, `FENCED`, `RESOURCE_EXHAUSTED` (disk full), `NOT_FOUND`.
    pub async fn append(
        &self,
        name: &StreamName,
        partition: PartitionId,
        block: &RecordBlock,
        producer: Option<&ProducerStamp>,
    ) -> Result<Appended> {
        let (sender, requests) = mpsc::channel(1);
        // Cannot fail: the channel has capacity for one request.
        let _ = sender.try_send(append_request(0, name, partition, block, producer));
        let mut replies = call(self.streams().append(ReceiverStream::new(requests))).await?;
        match replies.message().await.map_err(|status| from_status(&status))? {
            Some(reply) => append_result(reply),
            None => Err(Error::unavailable("the store closed the connection before it answered")),
        }
    }

    /// Replaces the retention settings of a stream.
    ///
    /// # Errors
    /// `NOT_FOUND`, or `INVALID_ARGUMENT` for the compaction of an Arrow stream.
    pub async fn set_retention(&self, name: &StreamName, retention: Retention) -> Result<StreamInfo> {
        let request = pb::SetRetentionRequest { stream: name.to_string(), retention: Some(retention.into()) };
        call(self.streams().set_retention(request)).await?.try_into()
    }

    /// Makes all records before `cut` unreadable and frees whole segments. Partitions that are not in the cut are
    /// unchanged.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if pins block the truncation; the error names their holders. With `force`, the truncation
    /// proceeds and the report lists them instead.
    pub async fn truncate(&self, name: &StreamName, cut: &StreamCut, force: bool) -> Result<TruncateReport> {
        let request = pb::TruncateRequest { stream: name.to_string(), cut: cut_to_pb(cut), force };
        call(self.streams().truncate(request)).await?.try_into()
    }

    /// Fences all epochs below `epoch` of `producer` and of every producer whose name starts with `<producer>.`. After
    /// this returns, no partition of the stream accepts their appends.
    ///
    /// # Errors
    /// `FENCED` if a fence with a higher epoch exists; `NOT_FOUND`, `UNAVAILABLE`.
    pub async fn fence_producers(&self, name: &StreamName, producer: &ProducerId, epoch: Epoch) -> Result<()> {
        let request =
            pb::FenceProducersRequest { stream: name.to_string(), producer: producer.to_string(), epoch: epoch.0 };
        call(self.streams().fence_producers(request)).await.map(drop)
    }

    /// Retains the records from `cut` onwards until [`StoreClient::unpin`] is called. A holder has one pin per stream,
    /// so pinning again moves it.
    ///
    /// # Errors
    /// `OFFSET_TRUNCATED` if the cut is before the head; `INVALID_ARGUMENT` if it is past the end; `NOT_FOUND`.
    pub async fn pin(&self, name: &StreamName, holder: &PinHolder, cut: &StreamCut) -> Result<Pin> {
        self.pin_with_origin(name, holder, cut, "").await
    }

    /// Like [`StoreClient::pin`], with a value for [`Pin::origin`].
    ///
    /// # Errors
    /// As [`StoreClient::pin`].
    pub async fn pin_with_origin(
        &self,
        name: &StreamName,
        holder: &PinHolder,
        cut: &StreamCut,
        origin: &str,
    ) -> Result<Pin> {
        let request = pb::CreatePinRequest {
            stream: name.to_string(),
            holder: holder.to_string(),
            cut: cut_to_pb(cut),
            origin: origin.to_owned(),
        };
        call(self.streams().create_pin(request)).await?.try_into()
    }

    /// Removes the holder's pin. Succeeds if there is none.
    ///
    /// # Errors
    /// `NOT_FOUND` if the stream does not exist.
    pub async fn unpin(&self, name: &StreamName, holder: &PinHolder) -> Result<()> {
        let request = pb::DeletePinRequest { stream: name.to_string(), holder: holder.to_string() };
        call(self.streams().delete_pin(request)).await.map(drop)
    }

    /// Lists the stream's pins, ordered by holder.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn pins(&self, name: &StreamName) -> Result<Vec<Pin>> {
        Ok(self.holds(name).await?.into_iter().map(|(pin, _)| pin).collect())
    }

    /// Lists the stream's pins, ordered by holder, with the amount of data that each one retains.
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

    /// Lists the pins in all streams that a forced truncation has broken and that their holders have not removed.
    ///
    /// # Errors
    /// Fails if the store does not respond.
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

/// Fetches a list that may exceed the message size limit, using the streaming call `in_parts`. Falls back to the unary
/// call `whole` for a store of an earlier release. The future is boxed because the two calls make it large.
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

/// Awaits a short call with a timeout, and converts a gRPC status back into the store's error.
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
