//! A test client that sends requests sequentially. It occasionally disconnects before the response and retries with the
//! same request id, to simulate a lost connection.

use std::future::Future;
use std::time::{Duration, Instant};

use tonic::{Response, Status};
use weir_proto::pb::client::v1 as pb;
use weir_types::{Code, Result};

use crate::api::{Api, Leader};
use crate::cluster::{Cluster, DEADLINE};
use crate::random::Random;

/// The longest wait before a client deliberately abandons a call.
const IMPATIENCE_MS: u64 = 40;

/// One client.
#[derive(Debug)]
pub struct Client {
    api: Api,
    /// The source of the client's random choices.
    pub random: Random,
    name: String,
    requests: u64,
    until: Instant,
}

impl Client {
    /// Creates a client that runs until `until`, with random choices from `seed`.
    pub fn new(cluster: &Cluster, name: &str, seed: u64, until: Instant) -> Self {
        Self { until, ..Self::of(Api::new(&cluster.jobmanagers()), name, seed) }
    }

    /// Creates a client that uses `api`.
    pub fn of(api: Api, name: &str, seed: u64) -> Self {
        Self { api, random: Random::new(seed), name: name.to_owned(), requests: 0, until: Instant::now() }
    }

    /// Returns whether the client's deadline is still ahead.
    pub fn goes_on(&self) -> bool {
        Instant::now() < self.until
    }

    /// Returns the client's name, which is the owner of everything it creates.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many request ids it has used.
    pub fn requests(&self) -> u64 {
        self.requests
    }

    /// A new request id.
    pub fn request_id(&mut self) -> String {
        self.requests += 1;
        format!("{}-{}", self.name, self.requests)
    }

    /// Retries a request until it gets a definitive response.
    async fn answer<R, T, F>(&mut self, request: R, call: impl Fn(Leader, R) -> F) -> Result<T>
    where
        R: Clone,
        F: Future<Output = std::result::Result<Response<T>, Status>>,
    {
        let call = |leader| call(leader, request.clone());
        while self.random.below(3) == 0 {
            let patience = Duration::from_millis(self.random.below(IMPATIENCE_MS));
            match self.api.ask(patience, call).await {
                // After an abandoned call, a retryable error leaves the outcome unknown.
                Err(error) if error.code.is_retryable() => {}
                answered => return answered,
            }
        }
        self.api.ask(DEADLINE, call).await
    }

    /// Takes a savepoint named after the request id.
    ///
    /// # Errors
    /// If the savepoint is rejected or fails.
    pub async fn savepoint(&mut self, job: &str, request_id: &str) -> Result<pb::Snapshot> {
        let request = pb::TriggerSnapshotRequest {
            request_id: request_id.to_owned(),
            job: job.to_owned(),
            savepoint: true,
            owner: self.name.clone(),
            name: Some(request_id.to_owned()),
            ..Default::default()
        };
        self.answer(request, |mut leader, request| async move { leader.trigger_snapshot(request).await }).await
    }

    /// Takes a checkpoint.
    ///
    /// # Errors
    /// If the checkpoint is rejected or fails.
    pub async fn checkpoint(&mut self, job: &str) -> Result<pb::Snapshot> {
        let request =
            pb::TriggerSnapshotRequest { request_id: self.request_id(), job: job.to_owned(), ..Default::default() };
        self.answer(request, |mut leader, request| async move { leader.trigger_snapshot(request).await }).await
    }

    /// One snapshot, by id or name.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn snapshot(&mut self, snapshot: &str) -> Result<pb::Snapshot> {
        let request = pb::SnapshotRequest { snapshot: snapshot.to_owned(), ..Default::default() };
        self.answer(request, |mut leader, request| async move { leader.describe_snapshot(request).await }).await
    }

    /// Sets the label `value` of a snapshot.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn label(&mut self, snapshot: &str, value: &str) -> Result<pb::Snapshot> {
        let request = pb::AnnotateSnapshotRequest {
            request_id: self.request_id(),
            snapshot: snapshot.to_owned(),
            set_labels: [("value".to_owned(), value.to_owned())].into(),
            ..Default::default()
        };
        self.answer(request, |mut leader, request| async move { leader.annotate_snapshot(request).await }).await
    }

    /// Deletes a snapshot, unless a job needs it.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if one does; `NOT_FOUND`.
    pub async fn delete(&mut self, snapshot: &str) -> Result<pb::DeleteSnapshotReply> {
        let request = pb::DeleteSnapshotRequest {
            request_id: self.request_id(),
            snapshot: snapshot.to_owned(),
            force: true,
            owner: self.name.clone(),
            ..Default::default()
        };
        self.answer(request, |mut leader, request| async move { leader.delete_snapshot(request).await }).await
    }

    /// Submits a job and returns its id. The same request id always yields the same job.
    ///
    /// # Errors
    /// If the script is invalid.
    pub async fn submit(&mut self, name: &str, sql: &str, request_id: &str) -> Result<String> {
        let request = pb::SubmitRequest {
            request_id: request_id.to_owned(),
            sql: sql.to_owned(),
            name: Some(name.to_owned()),
            ..Default::default()
        };
        self.submit_as(request).await
    }

    /// Submits `request` and returns the job id.
    ///
    /// # Errors
    /// If the request is invalid.
    pub async fn submit_as(&mut self, request: pb::SubmitRequest) -> Result<String> {
        let submitted = self.answer(request, |mut leader, request| async move { leader.submit(request).await }).await?;
        Ok(submitted.job_id)
    }

    /// A job, by id or name.
    ///
    /// # Errors
    /// `NOT_FOUND`.
    pub async fn job(&mut self, job: &str) -> Result<pb::JobSummary> {
        let request = pb::JobRequest { job: job.to_owned(), ..Default::default() };
        let detail =
            self.answer(request, |mut leader, request| async move { leader.describe_job(request).await }).await?;
        Ok(detail.summary.unwrap_or_default())
    }

    /// Lists all jobs, including ended ones.
    ///
    /// # Errors
    /// If no leader responds in time.
    pub async fn jobs(&mut self) -> Result<Vec<pb::JobSummary>> {
        let request = pb::ListJobsRequest::default();
        let listed = self.answer(request, |mut leader, request| async move { leader.list_jobs(request).await });
        Ok(listed.await?.jobs)
    }

    /// Returns the ids of the TaskManagers that the leader considers alive.
    ///
    /// # Errors
    /// If no leader responds in time.
    pub async fn task_managers(&mut self) -> Result<Vec<String>> {
        let request = pb::ClusterStatusRequest {};
        let status = self.answer(request, |mut leader, request| async move { leader.cluster_status(request).await });
        Ok(status.await?.task_managers.into_iter().map(|task_manager| task_manager.id).collect())
    }

    /// Cancels a job.
    ///
    /// # Errors
    /// `NOT_FOUND`, `FAILED_PRECONDITION`.
    pub async fn cancel(&mut self, job: &str) -> Result<()> {
        let request = pb::JobRequest { request_id: self.request_id(), job: job.to_owned(), ..Default::default() };
        let cancelled = self.answer(request, |mut leader, request| async move { leader.cancel_job(request).await });
        cancelled.await.map(drop)
    }

    /// Restarts a job at another parallelism.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if it does not run; `UNAVAILABLE`, `RESOURCE_EXHAUSTED`.
    pub async fn rescale(&mut self, job: &str, parallelism: u32) -> Result<()> {
        let request = pb::RescaleJobRequest {
            request_id: self.request_id(),
            job: job.to_owned(),
            parallelism,
            ..Default::default()
        };
        let rescaled = self.answer(request, |mut leader, request| async move { leader.rescale_job(request).await });
        rescaled.await.map(drop)
    }

    /// Sets a level's savepoint limit. Every call is a distinct change.
    ///
    /// # Errors
    /// Only if the level is invalid or there is no leader.
    pub async fn set_quota(&mut self, level: &str, savepoints: u64) -> Result<()> {
        let request = pb::SetQuotaRequest {
            request_id: self.request_id(),
            level: level.to_owned(),
            limits: Some(pb::QuotaLimits { savepoints: Some(savepoints), ..Default::default() }),
            ..Default::default()
        };
        let deadline = Instant::now() + DEADLINE;
        loop {
            let set =
                self.answer(request.clone(), |mut leader, request| async move { leader.set_quota(request).await });
            match set.await {
                // The abandoned call for the same change may still be in flight.
                Err(error) if error.code == Code::Unavailable && Instant::now() < deadline => {}
                answered => return answered.map(drop),
            }
        }
    }

    /// Returns a level's savepoint limit, if any.
    ///
    /// # Errors
    /// If no leader responds in time.
    pub async fn quota(&mut self, level: &str) -> Result<Option<u64>> {
        let request = pb::ListQuotasRequest { level: Some(level.to_owned()), ..Default::default() };
        let listed = self.answer(request, |mut leader, request| async move { leader.list_quotas(request).await });
        Ok(listed.await?.quotas.first().and_then(|quota| quota.limits.as_ref()?.savepoints))
    }
}
