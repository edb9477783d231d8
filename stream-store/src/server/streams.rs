//! The `Streams` gRPC service, which translates requests into calls to the store.

use tokio_stream::{Iter, iter};
use tonic::{Request, Response, Status, Streaming};
use weir_access::CallContext;
use weir_proto::convert::store::{cut_from_pb, list_to_pb};
use weir_proto::convert::transaction::{decision_from_pb, info_to_pb, spec_from_pb};
use weir_proto::list::{List, parts};
use weir_proto::pb::store::v1 as pb;
use weir_proto::pb::store::v1::streams_server::Streams;
use weir_proto::to_status;
use weir_types::ids::{Epoch, PinHolder, ProducerId, TransactionId};
use weir_types::store::Pin;
use weir_types::stream::StreamName;
use weir_types::{Code, Error};

use super::{Context, append, read};
use crate::store::blocking;

pub(crate) struct StreamsService(pub(crate) Context);

impl StreamsService {
    /// Returns whether the stream exists, even if it is damaged.
    fn exists(&self, name: &StreamName) -> bool {
        !self.0.store.inner.stream(name).is_err_and(|error| error.code == Code::NotFound)
    }
}

pub(crate) fn status(error: Error) -> Status {
    to_status(&error)
}

fn stream_name(name: &str) -> Result<StreamName, Status> {
    name.parse().map_err(status)
}

fn transaction_ids(ids: Vec<String>) -> Result<Vec<TransactionId>, Status> {
    ids.into_iter().map(|id| TransactionId::new(id).map_err(status)).collect()
}

/// A list that is streamed as one or more replies.
pub(crate) type Parts<L> = Iter<std::vec::IntoIter<Result<L, Status>>>;

/// Merges single-entry replies into parts and returns them as a streaming response.
pub(crate) fn in_parts<L: List>(entries: impl IntoIterator<Item = L>) -> Response<Parts<L>> {
    Response::new(iter(parts(entries).into_iter().map(Ok).collect::<Vec<_>>()))
}

#[tonic::async_trait]
impl Streams for StreamsService {
    type AppendStream = append::Replies;
    type ReadStream = read::Replies;
    type ListStreamsInPartsStream = Parts<pb::ListStreamsReply>;
    type ListTransactionsInPartsStream = Parts<pb::ListTransactionsReply>;
    type ListPinsInPartsStream = Parts<pb::ListPinsReply>;
    type ListBrokenPinsInPartsStream = Parts<pb::ListBrokenPinsReply>;

    async fn create_stream(
        &self,
        request: Request<pb::CreateStreamRequest>,
    ) -> Result<Response<pb::StreamInfo>, Status> {
        let (pb::CreateStreamRequest { stream, options, if_not_exists }, pass) = self.0.pass(request).await?;
        let options = options.ok_or_else(|| status(Error::invalid("the request has no stream options")))?;
        let options = options.try_into().map_err(status)?;
        let name = stream_name(&stream)?;
        let exists = || self.exists(&name);
        let owner = pass.call_context.caller.owner().map(str::to_owned);
        let create = self.0.store.create_stream_as(owner, &name, options, if_not_exists);
        let created = self
            .0
            .authenticator
            .owners()
            .create(&pass.subject.target, pass.call_context.caller.owner(), exists, create)
            .await;
        let info = pass.end(created)?;
        Ok(Response::new((&info).into()))
    }

    async fn delete_stream(&self, request: Request<pb::DeleteStreamRequest>) -> Result<Response<pb::Empty>, Status> {
        let (pb::DeleteStreamRequest { stream, force }, pass) = self.0.pass(request).await?;
        let name = stream_name(&stream)?;
        let deleted = self.0.store.delete_stream(&name, force).await;
        self.0.authenticator.owners().forget(&pass.subject.target, || self.exists(&name)).await;
        pass.end(deleted)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn list_streams(
        &self,
        request: Request<pb::ListStreamsRequest>,
    ) -> Result<Response<pb::ListStreamsReply>, Status> {
        let call_context = CallContext::of(&request).map_err(status)?;
        let pb::ListStreamsRequest { scope } = request.into_inner();
        let mut streams = self.0.store.list_streams(scope.as_deref());
        streams.retain(|name, _| call_context.allows(name));
        Ok(Response::new(list_to_pb(&streams, self.0.store.id())))
    }

    async fn list_streams_in_parts(
        &self,
        request: Request<pb::ListStreamsRequest>,
    ) -> Result<Response<Self::ListStreamsInPartsStream>, Status> {
        let pb::ListStreamsReply { streams, store, unopened } = self.list_streams(request).await?.into_inner();
        let which = pb::ListStreamsReply { store, ..Default::default() };
        let streams =
            streams.into_iter().map(|info| pb::ListStreamsReply { streams: vec![info], ..Default::default() });
        let unopened =
            unopened.into_iter().map(|stream| pb::ListStreamsReply { unopened: vec![stream], ..Default::default() });
        Ok(in_parts([which].into_iter().chain(streams).chain(unopened)))
    }

    async fn describe_stream(&self, request: Request<pb::StreamRef>) -> Result<Response<pb::StreamInfo>, Status> {
        let name = stream_name(&self.0.admit(request).await?.stream)?;
        let info = self.0.store.describe_stream(&name).map_err(status)?;
        Ok(Response::new((&info).into()))
    }

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        Ok(Response::new(append::serve(
            self.0.clone(),
            CallContext::of(&request).map_err(status)?,
            request.into_inner(),
        )))
    }

    async fn read(&self, request: Request<Streaming<pb::ReadRequest>>) -> Result<Response<Self::ReadStream>, Status> {
        Ok(Response::new(
            read::serve(self.0.clone(), CallContext::of(&request).map_err(status)?, request.into_inner()).await?,
        ))
    }

    async fn set_retention(
        &self,
        request: Request<pb::SetRetentionRequest>,
    ) -> Result<Response<pb::StreamInfo>, Status> {
        let (pb::SetRetentionRequest { stream, retention }, pass) = self.0.pass(request).await?;
        let name = stream_name(&stream)?;
        let info = pass.end(self.0.store.set_retention(&name, retention.unwrap_or_default().into()).await)?;
        Ok(Response::new((&info).into()))
    }

    async fn truncate(&self, request: Request<pb::TruncateRequest>) -> Result<Response<pb::TruncateReport>, Status> {
        let (pb::TruncateRequest { stream, cut, force }, pass) = self.0.pass(request).await?;
        let name = stream_name(&stream)?;
        let report = pass.end(self.0.store.truncate(&name, cut_from_pb(cut), force).await)?;
        Ok(Response::new((&report).into()))
    }

    async fn fence_producers(
        &self,
        request: Request<pb::FenceProducersRequest>,
    ) -> Result<Response<pb::Empty>, Status> {
        let pb::FenceProducersRequest { stream, producer, epoch } = self.0.admit(request).await?;
        let name = stream_name(&stream)?;
        let producer = ProducerId::new(producer).map_err(status)?;
        self.0.store.fence(&name, producer, Epoch(epoch)).await.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn begin_transaction(
        &self,
        request: Request<pb::TransactionSpec>,
    ) -> Result<Response<pb::TransactionInfo>, Status> {
        let (name, spec) = spec_from_pb(self.0.admit(request).await?).map_err(status)?;
        let info = self.0.store.begin_transaction(&name, spec).await.map_err(status)?;
        Ok(Response::new(info_to_pb(&name, &info)))
    }

    async fn renew_transaction(&self, request: Request<pb::TransactionRef>) -> Result<Response<pb::Empty>, Status> {
        let pb::TransactionRef { stream, id } = self.0.admit(request).await?;
        let name = stream_name(&stream)?;
        let id = TransactionId::new(id).map_err(status)?;
        self.0.store.renew_transaction(&name, id).await.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn prepare_transaction(
        &self,
        request: Request<pb::PrepareTransactionRequest>,
    ) -> Result<Response<pb::Empty>, Status> {
        let pb::PrepareTransactionRequest { stream, id, ends, mark } = self.0.admit(request).await?;
        let name = stream_name(&stream)?;
        let id = TransactionId::new(id).map_err(status)?;
        self.0.store.prepare_transaction(&name, id, cut_from_pb(ends), mark).await.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn decide_transactions(
        &self,
        request: Request<pb::DecideTransactionsRequest>,
    ) -> Result<Response<pb::Empty>, Status> {
        let pb::DecideTransactionsRequest { stream, ids, commit, reason } = self.0.admit(request).await?;
        let name = stream_name(&stream)?;
        let ids = transaction_ids(ids)?;
        let decided = match commit {
            true => self.0.store.commit_transactions(&name, ids).await,
            false => self.0.store.abort_transactions(&name, ids, &reason).await,
        };
        decided.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn decide_family(&self, request: Request<pb::FamilyDecision>) -> Result<Response<pb::FamilyDecided>, Status> {
        let (name, decision) = decision_from_pb(self.0.admit(request).await?).map_err(status)?;
        let decided = self.0.store.decide_family(&name, decision).await.map_err(status)?;
        Ok(Response::new(pb::FamilyDecided { committed: decided.committed, aborted: decided.aborted }))
    }

    async fn acknowledge_transactions(
        &self,
        request: Request<pb::AcknowledgeTransactionsRequest>,
    ) -> Result<Response<pb::Empty>, Status> {
        let pb::AcknowledgeTransactionsRequest { stream, ids } = self.0.admit(request).await?;
        let name = stream_name(&stream)?;
        let ids = transaction_ids(ids)?;
        self.0.store.acknowledge_transactions(&name, ids).await.map_err(status)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn list_transactions(
        &self,
        request: Request<pb::StreamRef>,
    ) -> Result<Response<pb::ListTransactionsReply>, Status> {
        let name = stream_name(&self.0.admit(request).await?.stream)?;
        let transactions = self.0.store.transactions(&name).map_err(status)?;
        let transactions = transactions.iter().map(|info| info_to_pb(&name, info)).collect();
        Ok(Response::new(pb::ListTransactionsReply { transactions }))
    }

    async fn list_transactions_in_parts(
        &self,
        request: Request<pb::StreamRef>,
    ) -> Result<Response<Self::ListTransactionsInPartsStream>, Status> {
        let pb::ListTransactionsReply { transactions } = self.list_transactions(request).await?.into_inner();
        Ok(in_parts(transactions.into_iter().map(|info| pb::ListTransactionsReply { transactions: vec![info] })))
    }

    async fn create_pin(&self, request: Request<pb::CreatePinRequest>) -> Result<Response<pb::Pin>, Status> {
        let pb::CreatePinRequest { stream, holder, cut, origin } = self.0.admit(request).await?;
        let name = stream_name(&stream)?;
        let holder = PinHolder::new(holder).map_err(status)?;
        let pin = self.0.store.pin_with_origin(&name, holder, cut_from_pb(cut), origin).await.map_err(status)?;
        Ok(Response::new((&pin).into()))
    }

    async fn delete_pin(&self, request: Request<pb::DeletePinRequest>) -> Result<Response<pb::Empty>, Status> {
        let (pb::DeletePinRequest { stream, holder }, pass) = self.0.pass(request).await?;
        let name = stream_name(&stream)?;
        let holder = PinHolder::new(holder).map_err(status)?;
        pass.end(self.0.store.unpin(&name, holder).await)?;
        Ok(Response::new(pb::Empty {}))
    }

    async fn list_pins(&self, request: Request<pb::StreamRef>) -> Result<Response<pb::ListPinsReply>, Status> {
        let store = self.0.store.clone();
        let name = stream_name(&self.0.admit(request).await?.stream)?;
        // Reading the pins blocks while a pin is written or the stream is truncated, so use a blocking thread.
        let held = blocking(move || store.holds(&name)).await.map_err(status)?;
        let (pins, holds): (Vec<_>, Vec<_>) = held.into_iter().unzip();
        let holds = holds.into_iter().map(Into::into).collect();
        Ok(Response::new(pb::ListPinsReply { pins: pins.iter().map(Into::into).collect(), holds }))
    }

    async fn list_pins_in_parts(
        &self,
        request: Request<pb::StreamRef>,
    ) -> Result<Response<Self::ListPinsInPartsStream>, Status> {
        let pb::ListPinsReply { pins, holds } = self.list_pins(request).await?.into_inner();
        let pins = pins.into_iter().zip(holds);
        Ok(in_parts(pins.map(|(pin, hold)| pb::ListPinsReply { pins: vec![pin], holds: vec![hold] })))
    }

    async fn list_broken_pins(
        &self,
        _request: Request<pb::Empty>,
    ) -> Result<Response<pb::ListBrokenPinsReply>, Status> {
        let store = self.0.store.clone();
        let broken = blocking(move || Ok(store.broken_pins())).await.map_err(status)?;
        let pin =
            |(stream, pin): &(StreamName, Pin)| pb::StreamPin { stream: stream.to_string(), pin: Some(pin.into()) };
        Ok(Response::new(pb::ListBrokenPinsReply { pins: broken.iter().map(pin).collect() }))
    }

    async fn list_broken_pins_in_parts(
        &self,
        request: Request<pb::Empty>,
    ) -> Result<Response<Self::ListBrokenPinsInPartsStream>, Status> {
        let pb::ListBrokenPinsReply { pins } = self.list_broken_pins(request).await?.into_inner();
        Ok(in_parts(pins.into_iter().map(|pin| pb::ListBrokenPinsReply { pins: vec![pin] })))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio_util::sync::CancellationToken;
    use weir_access::calls;
    use weir_net::Peer;
    use weir_types::store::StreamOptions;

    use super::*;
    use crate::server::StoreAuthenticator;
    use crate::{Store, StoreConfig};

    #[tokio::test]
    async fn calls_that_wait_for_pins_do_not_hold_up_others() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreConfig::at(dir.path())).unwrap();
        let name: StreamName = "s/t".parse().unwrap();
        store.create_stream(&name, StreamOptions::new(1), false).await.unwrap();
        let stream = store.inner.stream(&name).unwrap();
        let authenticator = StoreAuthenticator::open(&store);
        let peer = Peer {
            address: ([127, 0, 0, 1], 1).into(),
            secured: false,
            tls: false,
            node: None,
            os_user: None,
            lifetime: Default::default(),
        };
        let call = calls::find("weir.store.v1.Streams", "ListPins").unwrap();
        let call_context = weir_access::admit(&authenticator, call, &peer, &Default::default()).await.unwrap();
        let service = StreamsService(Context {
            store,
            authenticator,
            connections: Default::default(),
            stopping: CancellationToken::new(),
        });
        let list = || {
            let mut request = Request::new(pb::StreamRef { stream: name.to_string() });
            request.extensions_mut().insert(call_context.clone());
            service.list_pins(request)
        };
        {
            let _written = stream.pins.lock();
            assert!(list().now_or_never().is_none());
            assert!(service.list_broken_pins(Request::new(pb::Empty {})).now_or_never().is_none());
        }
        assert_eq!(list().await.unwrap().into_inner().pins, []);
    }
}
