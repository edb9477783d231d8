//! Removes the parts of a reply that its caller may not see.
//!
//! Invariant: a job's errors and its log show record data only to callers who could read the job's input themselves.

use weir_coordination::metadata::State;
use weir_proto::pb::client::v1 as pb;
use weir_proto::pb::common::v1 as common;
use weir_types::Error;
use weir_types::access::{Rights, Role};
use weir_types::ids::{JobId, SnapshotId};

use super::requests::Made;
use super::scope::{stream, tables};

/// The fields of log events that never contain data. Any other field might, such as an error or a function's output.
const FIELDS_WITHOUT_DATA: [&str; 10] =
    ["attempt", "code", "function", "skipped", "snapshot", "step", "subtask", "table", "task_manager", "total"];

impl Made for pb::JobLog {
    fn redact(&mut self, rights: &Rights, state: &State) {
        self.redacted = !may_read_input(rights, state, &self.job);
        if self.redacted {
            for event in &mut self.events {
                event.fields.retain(|field| FIELDS_WITHOUT_DATA.contains(&field.name.as_str()));
            }
        }
    }
}

impl Made for pb::JobUpdate {
    fn made(&self) -> String {
        format!("update {} ({})", self.number, self.state)
    }

    /// A failed rebuild may have read tables that the job no longer has, so only admins see its record data.
    fn redact(&mut self, _rights: &Rights, _state: &State) {
        self.failure = self.failure.take().map(|failure| (&Error::from(failure).without_record_data()).into());
    }
}

impl Made for pb::JobDetail {
    fn redact(&mut self, rights: &Rights, state: &State) {
        if self.summary.as_ref().is_some_and(|job| may_read_input(rights, state, &job.id)) {
            return;
        }
        let latest = self.summary.iter_mut().flat_map(|job| &mut job.failure);
        let history = self.failures.iter_mut().flat_map(|failure| &mut failure.error);
        let subtasks = self.chains.iter_mut().flat_map(|chain| &mut chain.subtasks);
        latest
            .chain(history)
            .chain(&mut self.output_error)
            .chain(subtasks.flat_map(|subtask| &mut subtask.warnings))
            .for_each(remove_record_data);
    }
}

impl Made for pb::ListJobsReply {
    fn redact(&mut self, rights: &Rights, state: &State) {
        for job in &mut self.jobs {
            if let Some(failure) = &mut job.failure
                && !may_read_input(rights, state, &job.id)
            {
                remove_record_data(failure);
            }
        }
    }
}

impl Made for pb::ListQuotasReply {
    /// An owner's quota also covers snapshots in namespaces in which the owner no longer has a role.
    fn redact(&mut self, rights: &Rights, state: &State) {
        for quota in &mut self.quotas {
            quota.consumers.retain(|consumer| {
                let entry = SnapshotId::new(consumer.snapshot.as_str()).ok().and_then(|id| state.snapshots.get(&id));
                entry.is_some_and(|entry| rights.sees(&entry.namespace))
            });
        }
    }
}

/// Returns whether the caller is a developer in the job's namespace and in that of every stream that the job reads.
fn may_read_input(rights: &Rights, state: &State, job: &str) -> bool {
    let Some(job) = JobId::new(job).ok().and_then(|id| state.jobs.get(&id)) else { return false };
    let inputs = tables(&job.graph).filter(|(_, is_sink)| !is_sink);
    let mut streams = inputs.filter_map(|(table, _)| stream(table).ok().flatten());
    rights.has(Role::Developer, &job.namespace) && streams.all(|stream| rights.has(Role::Developer, stream.scope()))
}

fn remove_record_data(error: &mut common::Error) {
    *error = (&Error::from(std::mem::take(error)).without_record_data()).into();
}
