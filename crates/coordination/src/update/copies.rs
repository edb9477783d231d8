//! Plans the shadows of database tables, which can copy their current rows but cannot repeat their past changes.
//!
//! Invariant: a copy only feeds operators whose state depends on the current rows alone, so it yields the same state as
//! the table's whole history.

use weir_types::connector::{ConnectorKind, OptionEffect, Replay};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, SourceSpec};
use weir_types::snapshot::SplitPosition;
use weir_types::update::ShadowRole;
use weir_types::{Error, Result};

use super::obstacle;
use super::operators::{find, needs_versions};
use super::sources::scan;

pub(super) fn is_copyable(spec: &SourceSpec) -> bool {
    spec.connector.kind.descriptor().replay == Replay::CurrentRows
}

/// Returns the connector of the source `uid` if its shadows copy the table.
pub(super) fn connector(graph: &JobGraph, uid: &str) -> Option<ConnectorKind> {
    find(graph, uid).and_then(scan).filter(|spec| is_copyable(spec)).map(|spec| spec.connector.kind)
}

/// Returns the positions from which a shadow copies a table that the old version has read up to `current`.
pub(super) fn start(
    graph: &JobGraph,
    shadow: &Operator,
    spec: &SourceSpec,
    role: ShadowRole,
    current: &[SplitPosition],
) -> Result<Vec<SplitPosition>> {
    let table = &spec.table;
    let kind = spec.connector.kind;
    if kind.is_bounded(&spec.connector) {
        if role == ShadowRole::Past {
            return Err(obstacle(format!("table {table} may no longer have the rows that the sinks have received")));
        }
    } else if let Some(consumer) = graph.downstream(shadow.id).into_iter().find(|it| needs_versions(graph, it)) {
        return Err(obstacle(format!(
            "{} needs past changes of table {table}, which cannot be read again",
            consumer.name
        )));
    }
    let explain = |error: Error| obstacle(format!("table {table} cannot be copied again, because {}", error.message));
    current.iter().map(|split| kind.copy_start(spec, split).map_err(explain)).collect()
}

/// Gives a shadow the login and timeouts of the old source, so that both read the log through one connection.
pub(super) fn share_connection(shadow: &mut ConnectorSpec, old: &ConnectorSpec) {
    let descriptor = old.kind.descriptor();
    if !descriptor.captures_changes {
        return;
    }
    let is_operational =
        |key: &str| descriptor.option(key).is_some_and(|option| option.effect == OptionEffect::Operation);
    shadow.options.retain(|key, _| !is_operational(key));
    shadow.options.extend(old.options.clone().into_iter().filter(|(key, _)| is_operational(key)));
}
