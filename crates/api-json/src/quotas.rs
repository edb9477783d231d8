//! Views of quotas and retention policies.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_proto::pb::client::v1 as pb;
use weir_types::quota::{QuotaDimension, QuotaLevel, QuotaLimits};

use crate::{list, optional};

views! {
    /// The limits of a quota level, and their usage.
    Quota(quota: &pb::Quota) {
        /// `cluster`, `namespace:NAME`, `owner:NAME` or `job:NAMESPACE/NAME`.
        level: String = quota.level.clone(),
        #[schema(value_type = BTreeMap<String, QuotaUsage>)]
        dimensions: Value = dimensions(quota)
            .map(|dimension| (dimension.as_str(), json!(QuotaUsage::from((quota, dimension)))))
            .collect(),
        shared_bytes: u64 = quota.shared_bytes,
        checkpoint_reserve: u64 = quota.checkpoint_reserve,
        queued: u64 = quota.queued,
        consumers: Vec<QuotaConsumer> = list(&quota.consumers),
    }

    /// The usage of one dimension of a quota.
    QuotaUsage((quota, dimension): (&pb::Quota, QuotaDimension)) {
        used: Option<u64> = used(quota, dimension),
        /// Null if there is no limit. The maximum unsigned 64-bit integer overrides a default with no limit.
        limit: Option<u64> = limits(quota.limits).get(dimension),
        /// Whether the limit was set for this level, instead of being a default.
        set: bool = limits(quota.set).get(dimension).is_some(),
    }

    /// One of the largest snapshots of a quota level.
    QuotaConsumer(consumer: &pb::QuotaConsumer) {
        snapshot: String = consumer.snapshot.clone(),
        job_name: String = consumer.job_name.clone(),
        owner: String = consumer.owner.clone(),
        state: String = consumer.state.clone(),
        bytes: u64 = consumer.bytes,
    }

    /// The result of setting a quota.
    QuotaUpdate((reply, is_dry_run): (&pb::SetQuotaReply, bool)) {
        quota: Option<Quota> = optional(&reply.quota),
        dry_run: bool = is_dry_run,
        exceeded: Vec<QuotaExcess> = list(&reply.exceeded),
    }

    /// A limit that is already exceeded.
    QuotaExcess(excess: &pb::QuotaExcess) {
        level: String = excess.level.clone(),
        dimension: String = excess.dimension.clone(),
        limit: u64 = excess.limit,
        used: u64 = excess.used,
    }

    /// A policy for the retention and the schedule of savepoints.
    Policy(policy: &pb::Policy) {
        level: String = policy.level.clone(),
        keep_last: Option<u32> = policy.keep_last,
        keep_for_ms: Option<u64> = policy.keep_for_ms,
        keep_labels: BTreeMap<String, String> = policy.keep_labels.clone(),
        every_ms: Option<u64> = policy.every_ms,
        cron: Option<String> = policy.cron.clone(),
        set_at_ms: u64 = policy.set_at_ms,
        set_by: String = policy.set_by.clone(),
        scheduled: Vec<ScheduledSavepoint> = list(&policy.scheduled),
        /// In a dry run, the snapshots that the policy would delete immediately.
        #[serde(skip_serializing_if = "Option::is_none")]
        would_delete: Option<Vec<String>> = None,
    }

    /// A running job whose savepoints a policy schedules.
    ScheduledSavepoint(job: &pb::ScheduledSavepoint) {
        job: String = job.job.clone(),
        job_name: String = job.job_name.clone(),
        last_ms: u64 = job.last_ms,
        next_ms: u64 = job.next_ms,
    }
}

impl Policy {
    /// Returns the view of a dry run, which lists the snapshots that the policy would delete.
    pub fn dry_run(policy: &pb::Policy) -> Self {
        let ids = policy.would_delete.iter().map(|snapshot| snapshot.id.clone());
        Self { would_delete: Some(ids.collect()), ..policy.into() }
    }
}

/// Returns the dimensions that apply to the quota's level. Those of pins and state are omitted unless they are limited, and
/// `wal_bytes` unless it is used or limited.
pub fn dimensions(quota: &pb::Quota) -> impl Iterator<Item = QuotaDimension> {
    use QuotaDimension::{MemoryBytes, PinnedBytes, SpillBytes, WalBytes};
    let is_job = matches!(quota.level.parse(), Ok(QuotaLevel::Job { .. }));
    let limits = limits(quota.limits);
    QuotaDimension::ALL.into_iter().filter(move |dimension| match dimension {
        WalBytes => quota.wal_bytes.or(limits.wal_bytes).is_some(),
        PinnedBytes | MemoryBytes | SpillBytes => limits.get(*dimension).is_some(),
        _ => !is_job || dimension.applies_to_jobs(),
    })
}

/// Returns the usage of a dimension, or `None` if it is unknown.
pub fn used(quota: &pb::Quota, dimension: QuotaDimension) -> Option<u64> {
    match dimension {
        QuotaDimension::Savepoints => Some(quota.savepoints),
        QuotaDimension::RetainedCheckpoints => Some(quota.retained_checkpoints),
        QuotaDimension::Bytes => Some(quota.bytes),
        QuotaDimension::InFlight => Some(quota.in_flight),
        QuotaDimension::MinimumInterval => quota.since_last_savepoint_ms,
        QuotaDimension::Age => quota.oldest_savepoint_ms,
        QuotaDimension::Slots => quota.slots,
        QuotaDimension::RunningJobs => quota.running_jobs,
        QuotaDimension::Declarations => quota.declarations,
        QuotaDimension::Partitions => quota.partitions,
        QuotaDimension::StreamBytes => quota.stream_bytes,
        QuotaDimension::WalBytes => quota.wal_bytes,
        QuotaDimension::PinnedBytes => quota.pinned_bytes,
        QuotaDimension::MemoryBytes => quota.memory_bytes,
        QuotaDimension::SpillBytes => quota.spill_bytes,
    }
}

/// Converts optional wire limits to their domain type.
pub fn limits(limits: Option<pb::QuotaLimits>) -> QuotaLimits {
    limits.map(Into::into).unwrap_or_default()
}
