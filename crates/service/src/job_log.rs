//! Keeps this process's latest log events of each job in memory, for `weir job log` and the dashboard.
//!
//! An event belongs to a job if its `job` or `subtask` field names the job, or if it occurs within the job's [`span`].
//! Events at info level and above are kept regardless of `log.level`, except for the routine steps of checkpoints. The
//! memory is bounded for each job, so that a talkative job cannot displace the events of others, and in total.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Metadata, Span, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;
use weir_types::event::{LogEvent, Recollection};
use weir_types::ids::JobId;

use crate::events::{Fields, SNAPSHOT, now_us};
use crate::quiet::CHECKPOINT;

/// The name of the span, and of the field that holds a job's id.
const JOB: &str = "job";
/// The maximum size of one job's events.
const JOB_BYTES_MAX: usize = 256 << 10;
/// The maximum size of the events of all jobs.
const BYTES_MAX: usize = 16 << 20;

static LOGS: Mutex<Logs> = Mutex::new(Logs::new(JOB_BYTES_MAX, BYTES_MAX));

/// Returns a span whose events belong to `job`. It must not enclose work that other jobs share, because the job's users
/// can read those events.
pub fn span(job: &JobId) -> Span {
    tracing::info_span!(parent: None, JOB, %job)
}

pub(crate) fn is_job_span(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && metadata.target() == module_path!()
}

/// Returns the retained events of a job, oldest first.
pub(crate) fn recall(job: &JobId) -> Recollection {
    let logs = LOGS.lock().unwrap_or_else(PoisonError::into_inner);
    let events: Vec<_> = logs.jobs.get(job.as_str()).into_iter().flat_map(|log| &log.events).cloned().collect();
    let now_us = now_us();
    Recollection { now_us, complete_since_us: events.first().map_or(now_us, |event| event.at_us), events }
}

/// Returns the tracing layer that records the events. It ignores libraries, which can log credentials, and whose
/// connections can serve several jobs.
pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    let is_wanted = |metadata: &Metadata<'_>| *metadata.level() <= Level::INFO && metadata.target().starts_with("weir");
    Recorder.with_filter(filter_fn(is_wanted).with_max_level_hint(LevelFilter::INFO))
}

struct Recorder;

/// The id of the job to which a span belongs.
struct SpanJob(String);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Recorder {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let (Some(job), Some(span)) = (fields.remove(JOB), context.span(id)) {
            span.extensions_mut().insert(SpanJob(job));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let is_about_checkpoint = fields.get(SNAPSHOT).is_some_and(|id| id.starts_with(CHECKPOINT));
        // The start of an attempt names its checkpoint too, but has the directory from which it is restored.
        let is_restore = fields.get("attempt").is_some() && fields.get("directory").is_some();
        if is_about_checkpoint && !is_restore && *event.metadata().level() == Level::INFO {
            return;
        }
        let job = fields.remove(JOB).or_else(|| Some(fields.get("subtask")?.split_once('/')?.0.to_owned()));
        let job = job.or_else(|| {
            context.event_scope(event)?.find_map(|span| span.extensions().get::<SpanJob>().map(|job| job.0.clone()))
        });
        if let Some(job) = job {
            let mut logs = LOGS.lock().unwrap_or_else(PoisonError::into_inner);
            logs.push(job, fields.into_event(event.metadata()));
        }
    }
}

/// The latest events of each job.
struct Logs {
    jobs: BTreeMap<String, Log>,
    bytes: usize,
    job_bytes_max: usize,
    bytes_max: usize,
}

#[derive(Default)]
struct Log {
    events: VecDeque<LogEvent>,
    bytes: usize,
}

impl Logs {
    const fn new(job_bytes_max: usize, bytes_max: usize) -> Self {
        Self { jobs: BTreeMap::new(), bytes: 0, job_bytes_max, bytes_max }
    }

    /// Adds an event. Evicts the job's oldest events, and then the jobs that have been silent for the longest time.
    fn push(&mut self, job: String, event: LogEvent) {
        let log = self.jobs.entry(job).or_default();
        self.bytes -= log.bytes;
        log.bytes += size(&event);
        log.events.push_back(event);
        while log.bytes > self.job_bytes_max
            && let Some(oldest) = log.events.pop_front()
        {
            log.bytes -= size(&oldest);
        }
        self.bytes += log.bytes;
        while self.bytes > self.bytes_max {
            let silent = self.jobs.iter().min_by_key(|(_, log)| log.events.back().map(|event| event.at_us));
            let Some(log) = silent.map(|(job, _)| job.clone()).and_then(|job| self.jobs.remove(&job)) else { return };
            self.bytes -= log.bytes;
        }
    }
}

fn size(event: &LogEvent) -> usize {
    let field_size = |(name, value): &(String, String)| size_of::<(String, String)>() + name.len() + value.len();
    size_of::<LogEvent>() + event.message.len() + event.fields.iter().map(field_size).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn an_event_belongs_to_the_job_of_its_fields_or_its_span() {
        let job = JobId::new("logged").unwrap();
        let other = JobId::new("other").unwrap();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer()), || {
            tracing::info!(%job, attempt = 1, "named");
            tracing::info!(subtask = "logged/0/1#1", "in a subtask");
            tracing::info!("about no job");
            tracing::info!(%job, snapshot = "chk-1", "routine");
            tracing::warn!(%job, snapshot = "chk-1", "declined");
            tracing::info!(%job, attempt = 2, snapshot = "chk-1", directory = "d", "restored");
            let _entered = span(&job).entered();
            tracing::warn!("in the span");
            tracing::debug!("too detailed");
            tracing::warn!(target: "hyper", "from a library");
            tracing::info!(job = %other, "about another job");
        });
        let messages = |job| recall(job).events.into_iter().map(|event| event.message).collect::<Vec<_>>();
        assert_eq!(messages(&job), ["named", "in a subtask", "declined", "restored", "in the span"]);
        assert_eq!(messages(&other), ["about another job"]);
        assert_eq!(recall(&job).events[0].fields, [("attempt".to_owned(), "1".to_owned())]);
    }

    #[test]
    fn a_talkative_job_evicts_only_its_own_events_and_the_total_is_bounded() {
        let event = |at_us| LogEvent { at_us, level: "INFO".to_owned(), message: "m".to_owned(), fields: Vec::new() };
        let mut logs = Logs::new(2 * size(&event(0)), 3 * size(&event(0)));
        let kept = |logs: &Logs| -> Vec<u64> {
            logs.jobs.values().flat_map(|log| &log.events).map(|event| event.at_us).collect()
        };
        logs.push("a".to_owned(), event(0));
        (1..=100).for_each(|at_us| logs.push("b".to_owned(), event(at_us)));
        assert_eq!(kept(&logs), [0, 99, 100]);
        logs.push("c".to_owned(), event(101));
        assert_eq!((kept(&logs), logs.bytes), (vec![99, 100, 101], 3 * size(&event(0))));
    }
}
