//! Finds the tables that are not being refreshed or are far behind, because of their own job or of a table that they read.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_service::units::TimeSpan;
use weir_types::job::JobState;
use weir_types::materialized::{TableChangelog, TableJob};
use weir_types::refresh::Delay;
use weir_types::time::Millis;

use super::Table;

/// A job that is starting or restarting makes its tables stale once their rows have this age.
const RESTART_AGE_MAX_MS: u64 = 30_000;

/// The reason why a table receives no changes.
#[derive(Clone, Debug)]
pub(crate) struct Stall {
    /// The table at which the changes stop, which may be upstream.
    pub(crate) origin: String,
    job: Arc<TableJob>,
    /// The input of `origin` whose columns no longer fit the job, if that is the cause.
    changed_input: Option<String>,
    /// The reason why a job that has not ended is far behind its input, if that is the cause.
    delay: Option<Delay>,
}

impl Stall {
    fn is_temporary(&self) -> bool {
        self.changed_input.is_none() && self.delay.is_none() && !self.job.state.is_terminal()
    }

    /// Returns whether a reader should be told.
    pub(crate) fn is_noticeable(&self, now: Millis) -> bool {
        !self.is_temporary() || self.job.refreshed_at.is_some_and(|at| now.since(at) >= RESTART_AGE_MAX_MS)
    }

    /// Describes the cause, the age of the rows and the remedy, for a reader of `table`.
    pub(crate) fn describe(&self, table: &str, now: Millis) -> String {
        let Self { origin, job, changed_input, delay } = self;
        let TableJob { id, state, refreshed_at, .. } = &**job;
        let subject = match (origin == table, job.suspended_table.is_some()) {
            (true, true) => "it".to_owned(),
            (true, false) => "its job".to_owned(),
            (false, true) => format!("its input {origin}"),
            (false, false) => format!("the job of its input {origin}"),
        };
        if let Some(input) = changed_input {
            return format!(
                "{subject} cannot follow the new columns of {input}; update it with ALTER MATERIALIZED TABLE {origin} AS …"
            );
        }
        if let Some(Delay { since, cause, .. }) = delay {
            let age = TimeSpan::ms(now.since(*since) / 1_000 * 1_000);
            let since = utc_text(*since).unwrap_or_default();
            return format!(
                "{subject} {cause}, and has been behind for {age}, since {since}; `weir job show {id}` has the details"
            );
        }
        let age = refreshed_at.and_then(utc_text).map(|time| format!(", and the rows are from {time}"));
        let remedy = match state {
            JobState::Suspended | JobState::Stopped => format!("run ALTER MATERIALIZED TABLE {origin} RESUME"),
            _ => format!("`weir job show {id}` has the reason"),
        };
        format!("{subject} is {state}{}; {remedy}", age.unwrap_or_default())
    }
}

fn utc_text(time: Millis) -> Option<String> {
    let time = chrono::DateTime::from_timestamp_millis(i64::try_from(time.0).ok()?)?;
    Some(time.format("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// Sets the stall of each table. A lasting stall takes precedence over a temporary one.
pub(super) fn mark(tables: &mut BTreeMap<String, Table>) {
    let own = tables.iter().filter_map(|(name, table)| Some((name.clone(), own_stall(name, table, tables)?)));
    let mut stalls: BTreeMap<String, Stall> = own.collect();
    let mut pending: Vec<String> = stalls.keys().cloned().collect();
    while let Some(input) = pending.pop() {
        let Some(stall) = stalls.get(&input).cloned() else { continue };
        for (name, table) in tables.iter() {
            let is_news = stalls.get(name).is_none_or(|known| known.is_temporary() && !stall.is_temporary());
            if is_news && table.job.computes(name, &input) {
                stalls.insert(name.clone(), stall.clone());
                pending.push(name.clone());
            }
        }
    }
    tables.iter_mut().for_each(|(name, table)| table.stall = stalls.remove(name));
}

fn own_stall(name: &str, Table { job, refresh, .. }: &Table, tables: &BTreeMap<String, Table>) -> Option<Stall> {
    let has_changed = |input: &&TableChangelog| {
        job.computes(name, &input.table)
            && tables.get(&input.table).is_some_and(|table| input.columns_in(table.definition()).is_none())
    };
    let changed_input = job.inputs.iter().find(has_changed).map(|input| input.table.clone());
    let delay =
        refresh.as_ref().filter(|_| !job.state.is_terminal()).and_then(|refresh| refresh.delay_of(name)).cloned();
    let origin = job.suspended_table.clone().unwrap_or_else(|| name.to_owned());
    let stall = Stall { origin, job: Arc::clone(job), changed_input, delay };
    (job.state != JobState::Running || !stall.is_temporary()).then_some(stall)
}
