//! Applies the job's state TTLs to its nodes.

mod key_bounds;
mod keys;

use std::collections::BTreeSet;

use datafusion::logical_expr::Expr;
use weir_types::graph::{JobOptions, ScalarExpr, TimeBounds};
use weir_types::ids::OperatorUid;
use weir_types::{Error, Result};

use super::materialized_state_uids;
use super::node::{Node, NodeKind};
use crate::settings::{AGGREGATE_BEFORE_JOIN, Settings};

/// The lifetime of state without a TTL.
const FOREVER: u64 = u64::MAX;

/// Encodes an expression whose only column is a time.
type Encoder = fn(&Expr) -> Result<ScalarExpr>;

/// Adjusts nodes and options to the settings by which state expires, and returns warnings. The operators in `expired` continue
/// state that has had a TTL.
pub(crate) fn assign_state_ttls(
    nodes: &mut [Node],
    options: &mut JobOptions,
    settings: &Settings,
    expired: &BTreeSet<OperatorUid>,
    encode: Encoder,
) -> Result<Vec<String>> {
    let has_ttl = options.state_ttl_ms > 0 || options.state_ttls.values().any(|ttl_ms| *ttl_ms > 0);
    // A partial result would expire or be counted again as a whole, together with rows that are long part of a total.
    if has_ttl && settings.aggregates_before_joins {
        return Err(Error::invalid(format!("'{AGGREGATE_BEFORE_JOIN}' cannot be combined with a state TTL"))
            .with_hint("Disable that option, or remove 'table.exec.state.ttl' and the STATE_TTL hints."));
    }
    let warnings = if has_ttl || !expired.is_empty() {
        keys::preserve_keys(nodes, options, expired, !settings.expires_keyed_rows)
    } else {
        Vec::new()
    };
    if settings.frees_passed_keys {
        key_bounds::assign(nodes, options, encode)?;
    }
    outlive_consumers(nodes, options);
    for node in nodes {
        let Some(uid) = &node.uid else { continue };
        match &mut node.kind {
            // With a TTL, store distinct values individually, as a retracting aggregate does, so that they can expire
            // together with their group.
            NodeKind::Group(group) if options.state_ttl_ms(uid).is_some() => {
                group.retracting |= group.calls.iter().any(|call| call.distinct);
            }
            NodeKind::Join(join) if join.has_versions() && options.join_ttls_ms(uid)[1].is_some() => {
                options.expiry_rules.entry(uid.clone()).or_default().expires_versions = true;
            }
            // Drop `Until` bounds: a regular join must not treat rows from a formerly idle source as late, and its rows
            // can expire by TTL or by watermark, but not both.
            NodeKind::Join(join) if options.source_idle_timeout_ms > 0 || options.join_ttls_ms(uid) != [None; 2] => {
                join.bounds = join.bounds.filter(|bounds| !matches!(bounds, TimeBounds::Until { .. }));
            }
            _ => {}
        }
    }
    Ok(warnings)
}

/// Makes an operator that keeps the latest row of each key remember that row for as long as a consumer stores it. Otherwise it
/// could not retract the row, and the consumer would hold two rows with one key. A hint takes precedence.
fn outlive_consumers(nodes: &[Node], options: &mut JobOptions) {
    let tables = Vec::from_iter(materialized_state_uids(nodes));
    // For each node, the longest time for which its rows are stored.
    let mut stored_ms = vec![0; nodes.len()];
    for (index, node) in nodes.iter().enumerate().rev() {
        let uid = node.uid.clone().unwrap_or_default();
        let keeps_latest = matches!(&node.kind, NodeKind::Rank(rank) if rank.newest_first && rank.window_end.is_none());
        if keeps_latest && options.state_ttl_ms(&uid).is_some_and(|ttl_ms| ttl_ms < stored_ms[index]) {
            let ttl_ms = if stored_ms[index] == FOREVER { 0 } else { stored_ms[index] };
            options.state_ttls.entry(uid.clone()).or_insert(ttl_ms);
        }
        for input in &node.inputs {
            let lifetime_ms = match &node.kind {
                _ if tables.contains(&&uid) => FOREVER,
                NodeKind::Calc { .. }
                | NodeKind::Call(_)
                | NodeKind::Correlate(_)
                | NodeKind::TemporalFilter { .. } => stored_ms[index],
                NodeKind::Join(join) if join.bounds.is_none() => {
                    options.join_ttls_ms(&uid)[input.number].unwrap_or(FOREVER)
                }
                NodeKind::Rank(_) | NodeKind::Over(_) => options.state_ttl_ms(&uid).unwrap_or(FOREVER),
                _ => 0,
            };
            stored_ms[input.from] = stored_ms[input.from].max(lifetime_ms);
        }
    }
}
