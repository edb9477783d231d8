//! The streaming append call. Requests are queued in arrival order, and are acknowledged in that order once they are
//! durable.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use weir_access::CallContext;
use weir_proto::convert::store::format_from_pb;
use weir_proto::pb::common::v1 as common;
use weir_proto::pb::store::v1 as pb;
use weir_types::ids::PartitionId;
use weir_types::store::Appended;
use weir_types::stream::StreamName;
use weir_types::{Code, Error, Result};

use super::Context;
use crate::store::Store;
use weir_store_client::block::RecordBlock;

pub(crate) type Replies = Pin<Box<dyn Stream<Item = Result<pb::AppendReply, Status>> + Send>>;

/// The maximum number of requests per call that may be waiting for the disk.
const UNANSWERED_MAX: usize = 256;

type Answer = Result<oneshot::Receiver<Result<Appended>>>;

pub(crate) fn serve(
    context: Context,
    call_context: CallContext,
    mut requests: Streaming<pb::AppendRequest>,
) -> Replies {
    let (queue, queued) = mpsc::channel::<(u64, String, Answer)>(UNANSWERED_MAX);
    let store = context.store.clone();
    tokio::spawn(async move {
        loop {
            let message = tokio::select! {
                message = requests.message() => message,
                () = context.stopping.cancelled() => return,
            };
            // The client has finished or disconnected. The blocks that it has already sent are still appended.
            let Ok(Some(request)) = message else { return };
            let number = request.request;
            let stream = request.stream.clone();
            let answer = submit(&context, &call_context, request).await;
            if queue.send((number, stream, answer)).await.is_err() {
                return;
            }
        }
    });
    Box::pin(ReceiverStream::new(queued).then(move |queued| reply(store.clone(), queued)))
}

async fn submit(context: &Context, call_context: &CallContext, request: pb::AppendRequest) -> Answer {
    context.check(call_context, &request).await?;
    let pb::AppendRequest {
        request: _,
        stream,
        partition,
        producer,
        format,
        record_count,
        max_event_time_ms,
        crc32c,
        payload,
    } = request;
    let name = stream.parse()?;
    let producer = producer.map(TryInto::try_into).transpose()?;
    let block = RecordBlock::check(format_from_pb(format)?, record_count, max_event_time_ms, crc32c, payload)?;
    context.store.submit(&name, PartitionId(partition), block, producer).await
}

async fn reply(store: Store, (request, stream, answer): (u64, String, Answer)) -> Result<pb::AppendReply, Status> {
    let closed = || Err(Error::unavailable("the store was closed before the append was durable"));
    let appended = match answer {
        Ok(receiver) => receiver.await.unwrap_or_else(|_| closed()),
        Err(error) => Err(error),
    };
    let result = match appended {
        Ok(appended) => pb::append_reply::Result::Done(appended.into()),
        Err(mut error) => {
            if let (Code::QuotaExceeded | Code::ResourceExhausted, Ok(stream)) =
                (error.code, stream.parse::<StreamName>())
            {
                error = store.name_largest_pin(stream.scope(), error).await;
            }
            pb::append_reply::Result::Error(common::Error::from(&error).encode_to_vec().into())
        }
    };
    Ok(pb::AppendReply { request, result: Some(result) })
}
