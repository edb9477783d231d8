//! Tells the user why a query delivers no rows, using the JobManager's diagnosis.

use std::collections::BTreeSet;
use std::time::Duration;

use weir_proto::pb::client::v1 as pb;

use crate::args::Global;
use crate::commands::diagnosis::finding_text;
use crate::connect::{self, JobManager};

/// The time without rows after which the JobManager is asked, and the interval between further requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches one query, and remembers the causes that the user has seen.
pub(super) struct StallWatch {
    job: String,
    /// Whether a person is watching. Otherwise, only a wait for slots or another resource is reported.
    is_interactive: bool,
    reported: BTreeSet<(String, Option<u32>)>,
}

impl StallWatch {
    pub(super) fn new(job: String, is_interactive: bool) -> Self {
        Self { job, is_interactive, reported: BTreeSet::new() }
    }

    /// Waits until there is a new cause to report. The caller drops the future when rows arrive.
    pub(super) async fn next_hint(&mut self, global: &Global) -> String {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let request = pb::JobRequest { job: self.job.clone(), ..Default::default() };
            let describe = |mut jobmanager: JobManager, request| async move { jobmanager.describe_job(request).await };
            // Ignore errors here, because the query reports its own failure.
            let detail = Box::pin(connect::ask(global, request, describe)).await.unwrap_or_default();
            if let Some(hint) = self.hint(detail) {
                return hint;
            }
            if !self.is_interactive {
                return std::future::pending().await;
            }
        }
    }

    fn hint(&mut self, detail: pb::JobDetail) -> Option<String> {
        if !detail.waiting_for.is_empty() {
            let is_new = self.reported.insert(("WAITING".to_owned(), None));
            return is_new
                .then(|| format!("The query is waiting for {}; Ctrl-C cancels it\n", detail.waiting_for.join("; ")));
        }
        let finding = detail.diagnosis?.findings.into_iter().next()?;
        let is_new = self.reported.insert((finding.kind.clone(), finding.operator));
        (is_new && self.is_interactive).then(|| finding_text(&finding))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_reported_once_and_only_to_a_person() {
        let finding = pb::Finding { message: "No input.".into(), advice: "Add some.".into(), ..Default::default() };
        let diagnosis = Some(pb::JobDiagnosis { findings: vec![finding], ..Default::default() });
        let detail = pb::JobDetail { diagnosis, ..Default::default() };
        let mut watch = StallWatch::new(String::new(), true);
        assert_eq!(watch.hint(detail.clone()).unwrap(), "Note: No input.\nHint: Add some.\n");
        assert_eq!(watch.hint(detail.clone()), None);
        assert_eq!(StallWatch::new(String::new(), false).hint(detail), None);
    }
}
