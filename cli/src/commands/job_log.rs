//! `weir job log`: prints one line for each of a job's latest log events.

use weir_api_json::jobs::JobLog;
use weir_proto::pb::client::v1 as pb;
use weir_service::escape;
use weir_types::{Error, Result};

use crate::args::Global;
use crate::connect::{self, JobManager};
use crate::identity::{Identity, NamespaceArgs};
use crate::output;
use crate::time::moment;

pub(super) async fn log(global: &Global, job: String, namespace: &NamespaceArgs) -> Result<()> {
    let namespace = Identity::load(global)?.namespace(namespace)?;
    let request = pb::JobRequest { job, namespace, ..pb::JobRequest::default() };
    let read = |mut jobmanager: JobManager, request| async move { jobmanager.read_job_log(request).await };
    let log = connect::ask(global, request, read).await?;
    if global.json {
        return output::print_view(&JobLog::from(&log));
    }
    output::warn(&omissions(&log));
    output::print(&log.events.iter().map(line).collect::<String>())
}

fn omissions(log: &pb::JobLog) -> Vec<String> {
    let silent = log.nodes.iter().filter_map(|node| {
        let failure = Error::from(node.failure.clone()?);
        Some(format!("{} did not respond, so its events are missing: {failure}", node.name))
    });
    let redacted = log.redacted.then(|| "details are shown only to developers who may read the job's input".to_owned());
    silent.chain(redacted).collect()
}

fn line(event: &pb::TimelineEvent) -> String {
    let mut text = format!("{} {:<5} {}: {}", moment(event.at_us / 1000), event.level, event.node, event.message);
    for pb::TimelineField { name, value } in event.fields.iter().filter(|field| !field.value.is_empty()) {
        text += &format!(" {name}={value}");
    }
    format!("{}\n", escape::one_line(&text))
}
