//! Merges the log events that the leader and the TaskManagers have retained about a job.

use std::collections::BTreeMap;

use weir_proto::pb::client::v1 as pb;
use weir_types::event::Topic;
use weir_types::ids::{JobId, TaskManagerId};

use super::{ask_all, event, node, timeline};

/// The maximum number of events in a reply.
const EVENTS_MAX: usize = 1_000;
/// The maximum size of the strings of those events, which keeps a reply below the size limit of clients.
const BYTES_MAX: usize = 1 << 20;

/// Returns the latest events of a job. A TaskManager that does not respond is reported, and its events are missing.
pub(crate) async fn read(job: JobId, hosts: BTreeMap<TaskManagerId, String>) -> pb::JobLog {
    let task_managers = hosts.into_iter().map(|(id, address)| (id.to_string(), address)).collect();
    let said = ask_all(task_managers, &Topic::Job(job.clone())).await;
    let nodes = said.iter().map(node).collect();
    let mut bytes = 0;
    let newest = timeline::merge(said).into_iter().rev().take(EVENTS_MAX).map(event).take_while(|event| {
        bytes += prost::Message::encoded_len(event);
        bytes <= BYTES_MAX
    });
    let mut events: Vec<_> = newest.collect();
    events.reverse();
    pb::JobLog { job: job.to_string(), events, nodes, redacted: false }
}
