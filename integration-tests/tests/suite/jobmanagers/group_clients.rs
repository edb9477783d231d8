//! Test clients for a JobManager group whose leader can fail at any time. Each client records its acknowledged
//! operations.

use std::collections::{BTreeMap, BTreeSet};

use weir_integration_tests::client::Client;
use weir_integration_tests::polling::Polling;
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Error};

/// Savepoints that one client keeps at once.
const SAVEPOINTS_MAX: usize = 6;
/// Quota levels that one client changes.
const LEVELS: u64 = 3;

/// The savepoint operations that were acknowledged to a client.
#[derive(Debug, Default)]
pub(crate) struct Savepoints {
    /// The response for each request id.
    pub(crate) requests: BTreeMap<String, std::result::Result<String, Code>>,
    /// The remaining savepoints by id, with their label value if any.
    pub(crate) kept: BTreeMap<String, Option<String>>,
    pub(crate) deleted: BTreeSet<String>,
}

/// Waits until a job has finished.
async fn finished(client: &mut Client, job: &str) {
    let polling = Polling::start();
    loop {
        let summary = client.job(job).await.expect("a job that was accepted");
        let state = summary.state();
        if state == pb::JobState::Finished {
            return;
        }
        assert!(state != pb::JobState::Failed && polling.retry_async().await, "{summary:?}");
    }
}

/// Takes, labels and deletes savepoints of a job, one of them at a time.
pub(crate) async fn keep_savepoints(mut client: Client, job: String) -> Savepoints {
    let mut promised = Savepoints::default();
    while client.goes_on() {
        let some = match promised.kept.len() as u64 {
            0 => None,
            count => promised.kept.keys().nth(client.random.below(count) as usize).cloned(),
        };
        match (client.random.below(4), some) {
            (0, Some(id)) if promised.kept.len() > 1 => match client.delete(&id).await {
                Ok(_) => {
                    promised.kept.remove(&id);
                    promised.deleted.insert(id);
                }
                // The job may need it.
                Err(error) => assert_eq!(error.code, Code::FailedPrecondition, "{id}: {error:?}"),
            },
            (1, Some(id)) => {
                let value = format!("v{}", client.requests());
                client.label(&id, &value).await.expect("a savepoint that is there");
                promised.kept.insert(id, Some(value));
            }
            _ if promised.kept.len() < SAVEPOINTS_MAX => {
                let request = client.request_id();
                let taken = client.savepoint(&job, &request).await;
                promised.kept.extend(taken.iter().map(|snapshot| (snapshot.id.clone(), None)));
                promised.requests.insert(request, taken.map(|snapshot| snapshot.id).map_err(code_of_a_loss));
            }
            _ => {}
        }
    }
    promised
}

/// Changes limits repeatedly. Returns the last acknowledged limit of each level.
pub(crate) async fn set_quotas(mut client: Client) -> BTreeMap<String, u64> {
    let mut limits = BTreeMap::new();
    while client.goes_on() {
        let number = client.random.below(LEVELS);
        let level = format!("namespace:{}-{number}", client.name());
        let limit = client.requests() + 10;
        client.set_quota(&level, limit).await.expect("a limit");
        limits.insert(level, limit);
    }
    limits
}

/// Runs jobs sequentially, building each script from the job's name. Returns the job ids by name.
pub(crate) async fn run_jobs(mut client: Client, script: impl Fn(&str) -> String) -> BTreeMap<String, String> {
    let mut jobs = BTreeMap::new();
    while client.goes_on() {
        let request = client.request_id();
        let id = client.submit(&request, &script(&request), &request).await.expect("a script that is good");
        finished(&mut client, &id).await;
        jobs.insert(request, id);
    }
    jobs
}

/// Asserts that the loss of a process explains a savepoint's error, and returns its code.
fn code_of_a_loss(error: Error) -> Code {
    let losses = [Code::Unavailable, Code::FailedPrecondition, Code::Cancelled];
    assert!(losses.contains(&error.code), "{error:?}");
    error.code
}
