//! Tells readers which tables are stale, cannot be read or are still being built.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};
use weir_types::time::Millis;
use weir_types::{Code, Error};

use super::{Scope, tables_below};
use crate::error::StatementResult;
use crate::replica::{Namespace, Replica, Table};

/// How often a subscription checks whether its table has become stale, which the mere passing of time can cause.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a message for each of the named tables that is not being refreshed.
pub(super) fn stale_tables(scope: &Scope, tables: &Namespace, names: &[&[String]]) -> Vec<String> {
    let messages = tables_below(scope, tables, names).into_iter().filter_map(|table| staleness(tables, table));
    BTreeSet::from_iter(messages).into_iter().collect()
}

fn staleness(tables: &Namespace, table: &Table) -> Option<String> {
    let name = &table.definition().name;
    let stall = table.stall.as_ref()?;
    let now = Millis(u64::try_from(chrono::Utc::now().timestamp_millis()).ok()?);
    stall.is_noticeable(now).then(|| match tables.tables.contains_key(&stall.origin) {
        true => format!("materialized table {name} is stale: {}", stall.describe(name, now)),
        // The session may not know of that table.
        false => format!("materialized table {name} is stale: one of its inputs is not being refreshed"),
    })
}

/// Returns a message for each of the named tables that is still being built.
pub(super) fn unfinished_tables(scope: &Scope, tables: &Namespace, names: &[&[String]]) -> Vec<String> {
    let describe = |table: &Table| {
        Some(format!("materialized table {} is being built: {}", table.definition().name, table.progress()?))
    };
    BTreeSet::from_iter(tables_below(scope, tables, names).into_iter().filter_map(describe)).into_iter().collect()
}

/// The reasons why the rows of a table are not the current result of its query.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Condition {
    pub(crate) error: Option<Error>,
    pub(crate) staleness: Option<String>,
    pub(crate) progress: Option<String>,
}

/// Returns the conditions of the tables that a session may read, for `SHOW MATERIALIZED TABLES`.
pub(crate) fn list_conditions(replica: &Replica, scope: &Scope) -> BTreeMap<String, Condition> {
    let tables = scope.readable(replica.namespace(&scope.namespace));
    let condition = |table: &Table| Condition {
        error: scope.check_failure(table).err().map(|error| error.report().clone()),
        staleness: staleness(&tables, table),
        progress: table.progress().map(str::to_owned),
    };
    let all = tables.tables.iter().map(|(name, table)| (name.clone(), condition(table)));
    all.filter(|(_, condition)| *condition != Condition::default()).collect()
}

/// Notices when the table of a subscription becomes stale.
#[derive(Debug)]
pub(super) struct StalenessWatch {
    replica: Arc<Replica>,
    scope: Scope,
    table: String,
    was_stale: bool,
    checks: Interval,
}

impl StalenessWatch {
    /// Creates a watch for a subscriber that has been warned already if `was_stale` is set.
    pub(super) fn new(replica: &Arc<Replica>, scope: &Scope, table: &Table, was_stale: bool) -> Self {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let table = table.definition().name.clone();
        Self { replica: Arc::clone(replica), scope: scope.unpinned(), table, was_stale, checks }
    }

    /// Waits until the table becomes stale, and returns the warning, or the error if the session asks for one. Cancel safe.
    pub(super) async fn next_warning(&mut self) -> StatementResult<String> {
        loop {
            self.checks.tick().await;
            let tables = self.scope.readable(self.replica.namespace(&self.scope.namespace));
            let message = tables.tables.get(&self.table).and_then(|table| staleness(&tables, table));
            let was_stale = std::mem::replace(&mut self.was_stale, message.is_some());
            match message.filter(|_| !was_stale) {
                Some(message) if self.scope.settings.rejects_stale_tables() => {
                    return Err(Error::new(Code::FailedPrecondition, message).into());
                }
                Some(message) => return Ok(message),
                None => {}
            }
        }
    }
}
