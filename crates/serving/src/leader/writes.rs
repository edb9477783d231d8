//! The call through which a session locks a writable table, and commits its changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt, stream};
use tonic::{Request, Streaming};
use weir_proto::from_status;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Error, Result};

use super::{LeaderClient, Login};

/// The size from which the records of a commit continue in another request.
const REQUEST_BYTES: usize = 1 << 20;

/// The lock of a table. Dropping it abandons the write.
#[derive(Debug)]
pub(crate) struct WriteCall {
    requests: mpsc::Sender<pb::WriteTableRequest>,
    replies: Streaming<pb::WriteTableReply>,
}

impl LeaderClient {
    /// Waits for the lock of a table, and returns it with the leader's first reply.
    pub(crate) async fn begin_write(
        &self,
        login: &Login,
        namespace: &str,
        table: &str,
        request_id: &str,
    ) -> Result<(WriteCall, pb::WriteTableReply)> {
        let first = pb::WriteTableRequest {
            namespace: namespace.to_owned(),
            table: table.to_owned(),
            request_id: request_id.to_owned(),
            ..Default::default()
        };
        let opened = self.call(login, first, |mut client, first: Request<pb::WriteTableRequest>| async move {
            let (requests, later) = mpsc::channel(0);
            let response = client.write_table(first.map(|first| stream::iter([first]).chain(later))).await?;
            Ok(response.map(|replies| WriteCall { requests, replies }))
        });
        let mut call = opened.await?;
        let granted = call.replies.message().await.map_err(|status| from_status(&status))?;
        Ok((call, granted.ok_or_else(super::interrupted)?))
    }
}

impl WriteCall {
    /// Sends the records, and waits until they are durable and visible.
    pub(crate) async fn commit(
        mut self,
        records: &BTreeMap<Vec<u8>, Vec<u8>>,
        row_count: u64,
    ) -> Result<pb::WriteTableReply> {
        let mut request = pb::WriteTableRequest::default();
        let mut bytes = 0;
        for (key, value) in records {
            request.keys.push(Bytes::copy_from_slice(key));
            request.values.push(Bytes::copy_from_slice(value));
            bytes += key.len() + value.len();
            if bytes >= REQUEST_BYTES {
                bytes = 0;
                // The reply tells why a call has ended.
                let _ended = self.requests.send(std::mem::take(&mut request)).await;
            }
        }
        let _ended = self.requests.send(pb::WriteTableRequest { commits: true, row_count, ..request }).await;
        match self.replies.message().await {
            Ok(Some(reply)) => Ok(reply),
            Err(status) if !status.details().is_empty() => Err(from_status(&status)),
            _ => Err(Error::unavailable("the leading JobManager stopped during the commit")
                .with_hint("The write may or may not have been committed. Read the table before you repeat it.")),
        }
    }
}
