//! Handles the request for the jobs that have written the sinks of a namespace.

use weir_coordination::metadata::{SinkWriter, written_sinks};
use weir_metadata_proto::writers::{sinks_to_pb, writer_to_pb};
use weir_proto::pb::client::v1 as pb;
use weir_types::quota::or_default;

use super::context::Context;
use super::pending::answer;
use crate::event::Answer;
use crate::snapshots::lost_jobs;

pub(super) fn list(cx: &Context, request: pb::ListWritersRequest, to: Answer<pb::ListWritersReply>) {
    let namespace = or_default(request.namespace);
    let writers: Vec<_> = cx.state(|state| {
        let records = state.writers_of(&namespace).into_iter();
        let view = |(name, writer): (String, SinkWriter)| {
            let current_sinks = state.jobs.get(&writer.job).map(|job| sinks_to_pb(written_sinks(&job.graph)));
            pb::SinkWriter {
                is_forgotten: current_sinks.is_none(),
                current_sinks: current_sinks.unwrap_or_default(),
                ..writer_to_pb(name, writer)
            }
        };
        records.map(view).collect()
    });
    if !request.includes_lost_jobs {
        return answer(to, Ok(pb::ListWritersReply { writers }));
    }
    let services = cx.services();
    let roots = [services.checkpoint_root.clone(), services.savepoint_root.clone()];
    let lost = lost_jobs::writers(services.node.clone(), services.cluster.clone(), roots, namespace);
    cx.work(async move {
        answer(to, lost.await.map(|lost| pb::ListWritersReply { writers: [writers, lost].concat() }));
        None
    });
}
