//! Handles client requests to set and list quotas.

use std::sync::Arc;

use weir_access::Caller;
use weir_coordination::leader::StateUsage;
use weir_coordination::metadata::{Command, Reply, SnapshotEntry, State, Usage};
use weir_proto::pb::client::v1 as pb;
use weir_types::ids::{NAME_BYTES_MAX, check_length};
use weir_types::quota::{QuotaDimension, QuotaExceeded, QuotaLevel, QuotaLimits};
use weir_types::snapshot::SnapshotKind;
use weir_types::{Error, Result};

use super::Then;
use super::context::Context;
use super::pending::answer;
use super::store_quotas::StoreUsage;
use crate::access::sees_level;
use crate::cluster::metadata::now;
use crate::event::{Answer, Event};
use crate::inputs::InputMonitor;
use crate::snapshots::pin_quotas;

/// The maximum number of snapshots that are listed as a level's consumers.
const CONSUMERS_MAX: usize = 10;

/// The usage that is not part of the replicated state.
struct ExternalUsage {
    /// The report of the stream store, if it has responded.
    streams: Option<StoreUsage>,
    inputs: InputMonitor,
    pins: Vec<(SnapshotEntry, u64)>,
    state: StateUsage,
}

pub(super) fn set_quota(cx: &mut Context, request: pb::SetQuotaRequest, to: Answer<pb::SetQuotaReply>) {
    let changed = changed_limits(cx, &request);
    let (level, limits) = match changed {
        Ok(changed) => changed,
        Err(error) => return answer(to, Err(error)),
    };
    if request.dry_run {
        return answer_with_usage(cx, limits.pinned_bytes.is_some(), to, move |state, external| {
            Ok(quota_reply(state, external, &level, Some(limits)))
        });
    }
    let id = match super::jobs::request_id(&request.request_id) {
        Ok(id) => id,
        Err(error) => return answer(to, Err(error)),
    };
    // Reject concurrent changes of the same level, but allow a retry, which gets the original result.
    let being_set = |then: &Then| matches!(then, Then::QuotaSet(by, other, _) if *other == level && *by != id);
    if cx.open_commits().any(being_set) {
        let error = Error::unavailable(format!("the limits of {level} are being changed by another request"));
        return answer(to, Err(error.with_hint("Try again in a moment.")));
    }
    tracing::info!(%level, ?limits, "setting limits");
    let limits = (limits != QuotaLimits::default()).then_some(limits);
    let command = Command::SetQuota { request: Some(id.clone()), level: level.clone(), limits };
    cx.commit(command, Then::QuotaSet(id, level, to));
}

pub(super) fn on_quota_set(cx: &Context, level: QuotaLevel, reply: Reply, to: Answer<pb::SetQuotaReply>) {
    answer_with_usage(cx, false, to, move |state, external| reply.map(|_| quota_reply(state, external, &level, None)));
}

pub(super) fn list_quotas(
    cx: &Context,
    request: pb::ListQuotasRequest,
    caller: Arc<Caller>,
    to: Answer<pb::ListQuotasReply>,
) {
    answer_with_usage(cx, false, to, move |state, external| quotas_view(state, external, &request, &caller));
}

/// Responds with `view` once the stream store has received the current limits and reported its usage, or has failed
/// to do so. Pins are measured only where they are limited, unless `measures_all_pins` is set.
fn answer_with_usage<T: Send + 'static>(
    cx: &Context,
    measures_all_pins: bool,
    to: Answer<T>,
    view: impl FnOnce(&State, &ExternalUsage) -> Result<T> + Send + 'static,
) {
    let store_quotas = cx.services().store_quotas.clone();
    let inputs = cx.services().inputs.clone();
    let node = cx.services().node.clone();
    let store = cx.services().store.clone();
    let state = cx.state(|state| cx.core().state_usage(state));
    cx.work(async move {
        let streams = store_quotas.sync().await;
        let is_measured = |state: &State, entry: &SnapshotEntry| {
            streams.is_some() && (measures_all_pins || pin_quotas::is_limited(state, entry))
        };
        let pins = pin_quotas::measure(&node, &store, is_measured).await;
        let external = ExternalUsage { streams, inputs, pins, state };
        answer(to, node.read(|machine| view(&machine.0, &external)));
        None::<Event>
    });
}

/// Returns the level and its explicitly set limits after applying `request`.
fn changed_limits(cx: &Context, request: &pb::SetQuotaRequest) -> Result<(QuotaLevel, QuotaLimits)> {
    let level = cx.state(|state| state.find_level(&request.level))?;
    if request.remove {
        return Ok((level, QuotaLimits::default()));
    }
    let new: QuotaLimits = request.limits.map(Into::into).unwrap_or_default();
    let mut limits = new.or(cx.state(|state| state.quotas.set.get(&level).copied().unwrap_or_default()));
    for name in &request.unset {
        let dimension = QuotaDimension::ALL.into_iter().find(|dimension| dimension.as_str() == name);
        let dimension = dimension.ok_or_else(|| Error::invalid(format!("{name:?} is not a quota dimension")))?;
        *limits.get_mut(dimension) = None;
    }
    if let QuotaLevel::Job { name, .. } = &level {
        check_length("job name", name, NAME_BYTES_MAX)?;
        limits.check_for_job()?;
    }
    Ok((level, limits))
}

/// Builds a reply with a level's usage and exceeded limits. For a dry run, `limits` replaces the current limits.
fn quota_reply(
    state: &State,
    external: &ExternalUsage,
    level: &QuotaLevel,
    limits: Option<QuotaLimits>,
) -> pb::SetQuotaReply {
    let mut usage = usage(state, external, level);
    if let Some(limits) = limits {
        usage.set = limits;
        usage.limits = limits.or(state.quotas.defaults.of(level));
    }
    let exceeded = usage.exceeded(now()).into_iter().map(|QuotaExceeded { level, dimension, limit, used, .. }| {
        pb::QuotaExcess { level: level.to_string(), dimension: dimension.as_str().to_owned(), limit, used }
    });
    pb::SetQuotaReply { quota: Some(quota(&usage, &[])), exceeded: exceeded.collect() }
}

fn quotas_view(
    state: &State,
    external: &ExternalUsage,
    request: &pb::ListQuotasRequest,
    caller: &Caller,
) -> Result<pb::ListQuotasReply> {
    let view = |level: &QuotaLevel| quota(&usage(state, external, level), &state.consumers(level, CONSUMERS_MAX));
    if let Some(level) = &request.level {
        return Ok(pb::ListQuotasReply { quotas: vec![view(&state.find_level(level)?)], total: 1 });
    }
    let mut levels = state.quota_levels();
    levels.extend(external.streams.iter().flat_map(StoreUsage::keys).cloned());
    if let Some(namespace) = request.namespace.as_deref() {
        levels.retain(|level| level.namespace() == Some(namespace));
    }
    levels.retain(|level| sees_level(caller, level));
    if request.limited {
        levels.retain(|level| state.quotas.limits(level) != QuotaLimits::default());
    }
    // Select the page first, because the usage of each level requires a scan of all jobs and snapshots.
    let page = levels.iter().skip(request.skip as usize).take(request.limit.unwrap_or(u32::MAX) as usize);
    Ok(pb::ListQuotasReply { quotas: page.map(view).collect(), total: levels.len() as u64 })
}

/// Returns the usage of a level, including that of its streams if the store has reported it.
fn usage(state: &State, external: &ExternalUsage, level: &QuotaLevel) -> Usage {
    let streams = match level {
        QuotaLevel::Job { .. } => None,
        _ => external.streams.as_ref().map(|streams| streams.get(level).copied().unwrap_or_default()),
    };
    let pins = external.pins.iter().filter(|(entry, _)| entry.levels().contains(level));
    let reported = [
        (QuotaDimension::Partitions, streams.map(|streams| streams.partitions)),
        (QuotaDimension::StreamBytes, streams.map(|streams| streams.bytes)),
        (QuotaDimension::WalBytes, external.inputs.wal_bytes(state, level)),
        (QuotaDimension::PinnedBytes, pins.map(|(_, bytes)| *bytes).max()),
    ];
    let reported = reported.into_iter().filter_map(|(dimension, used)| Some((dimension, used?)));
    Usage { reported: reported.chain(external.state.of(level)).collect(), ..state.usage(level) }
}

fn quota(usage: &Usage, consumers: &[&SnapshotEntry]) -> pb::Quota {
    let consumer = |entry: &&SnapshotEntry| pb::QuotaConsumer {
        snapshot: entry.id.to_string(),
        savepoint: entry.kind == SnapshotKind::Savepoint,
        job_name: entry.job_name.clone(),
        owner: entry.owner.clone(),
        state: entry.state.to_string(),
        bytes: entry.charged_bytes,
    };
    let now = now();
    pb::Quota {
        level: usage.level.to_string(),
        limits: Some(usage.limits.into()),
        set: Some(usage.set.into()),
        savepoints: usage.savepoints,
        retained_checkpoints: usage.retained_checkpoints,
        bytes: usage.bytes,
        shared_bytes: usage.shared_bytes,
        checkpoint_reserve: usage.checkpoint_reserve,
        in_flight: usage.in_flight,
        queued: usage.queued,
        since_last_savepoint_ms: usage.used(QuotaDimension::MinimumInterval, now),
        oldest_savepoint_ms: usage.used(QuotaDimension::Age, now),
        slots: Some(usage.slots),
        running_jobs: Some(usage.running_jobs),
        declarations: usage.declarations,
        partitions: usage.used(QuotaDimension::Partitions, now),
        stream_bytes: usage.used(QuotaDimension::StreamBytes, now),
        wal_bytes: usage.used(QuotaDimension::WalBytes, now),
        pinned_bytes: usage.used(QuotaDimension::PinnedBytes, now),
        memory_bytes: usage.used(QuotaDimension::MemoryBytes, now),
        spill_bytes: usage.used(QuotaDimension::SpillBytes, now),
        consumers: consumers.iter().map(consumer).collect(),
    }
}
