//! Fills rebuilt operators from stored rows instead of a replay, if past input has expired.
//!
//! A join can keep the rows of an unchanged input, which is exact. An edit from now on may also use results that are only
//! approximate: an outer join does not store the rows whose key is NULL, an input with a TTL lacks its expired rows, and no
//! operator stores the order of its results.
//! It may also evaluate past rows again whose results depend on the time, as a new job would.
//!
//! Invariant: approximate state is reported as partial, and no table loses a result because that state lacks it.

use std::collections::BTreeMap;

use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::connector::SinkStorage;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::ids::OperatorId;
use weir_types::migration::StateVerdict;
use weir_types::update::PartialResult;

use super::operators::{holds_keyed_results, holds_results, is_materializer, is_stateful, pads, uid, upstream};
use super::shadow::{Branch, KeptInputs, intact_inputs};
use super::sink_table::SinkTable;
use super::sinks::SinkPlan;
use super::{UpdateInput, obstacle};

/// The stored rows that one attempt at a plan uses. By default it uses none.
#[derive(Default, PartialEq)]
pub(super) struct StateReuse {
    pub(super) kept_inputs: KeptInputs,
    /// See [`Branch::is_approximate`].
    pub(super) is_approximate: bool,
}

/// Returns the alternatives to a whole replay, with the most exact one first.
pub(super) fn alternatives(input: &UpdateInput<'_>) -> Vec<StateReuse> {
    let select = |is_approximate: bool, includes_partial_joins: bool| {
        let holds = if is_approximate { holds_keyed_results } else { holds_results };
        let mut kept_inputs = intact_inputs(input);
        kept_inputs.retain(|id, (number, _)| {
            input.graph.operator(*id).is_some_and(|join| {
                let state = input.comparison.operator(uid(join)).map(|compared| &compared.state);
                (includes_partial_joins || matches!(state, Some(StateVerdict::Rebuilt { .. })))
                    && (!pads(join, *number) || holds(input.graph, join))
            })
        });
        StateReuse { kept_inputs, is_approximate }
    };
    let mut all = vec![select(false, false)];
    if input.accepts_partial() {
        // A join whose new column would be NULL in its stored rows obtains the values if their input can be read again.
        let approximate = [select(true, true), select(true, false)];
        let without_expiring_inputs = |reuse: &StateReuse| {
            let mut kept_inputs = reuse.kept_inputs.clone();
            kept_inputs.retain(|join, (number, _)| !has_expiring_input(input.graph, *join, *number));
            StateReuse { kept_inputs, is_approximate: true }
        };
        all.extend(approximate.iter().map(without_expiring_inputs));
        let has_expiring_inputs = |reuse: &StateReuse| *reuse != without_expiring_inputs(reuse);
        all.extend(approximate.into_iter().filter(has_expiring_inputs));
    }
    all.dedup();
    all.retain(|reuse| *reuse != StateReuse::default());
    all
}

fn has_expiring_input(graph: &JobGraph, join: OperatorId, input: usize) -> bool {
    graph.operator(join).is_some_and(|join| graph.input_ttls_ms(join)[input].is_some())
}

/// Returns the rebuilt operators whose state is approximate, and keeps the sinks after them from deleting rows.
pub(super) fn approximations(
    input: &UpdateInput<'_>,
    next: &Branch,
    tables: &[SinkTable<'_>],
    sinks: &mut SinkPlan,
) -> Result<Vec<PartialResult>> {
    if !next.is_approximate {
        return Ok(Vec::new());
    }
    let graph = &next.without_kept_inputs();
    let is_rebuilt = |operator: &Operator| next.rebuilt.contains(&operator.id);
    let omits_null_keys = |feeder: &Operator| {
        holds_keyed_results(input.graph, feeder)
            && !holds_results(input.graph, feeder)
            && (!is_rebuilt(feeder) || next.pads_kept_rows(feeder.id))
    };
    let omits_expired_rows = |feeder: &Operator| {
        next.kept_inputs.get(&feeder.id).is_some_and(|(number, _)| has_expiring_input(input.graph, feeder.id, *number))
    };
    let omitted_rows = |join: &Operator| match omits_expired_rows(join) {
        true => format!("rows that have expired in {}", join.name),
        false => format!("rows whose key in {} is NULL", join.name),
    };
    let depends_on_time = |operator: &Operator| next.check_deterministic(operator, input).is_err();
    // For each operator that lacks rows, the join that has not stored them.
    let mut incomplete: BTreeMap<OperatorId, &Operator> = BTreeMap::new();
    let mut partial = Vec::new();
    for operator in graph.operators.iter().filter(|operator| is_rebuilt(operator)) {
        let feeders = upstream(graph, operator.id, is_stateful);
        let direct = feeders.iter().copied().find(|feeder| omits_null_keys(feeder) || omits_expired_rows(feeder));
        let detail = if let Some(join) =
            direct.or_else(|| feeders.iter().find_map(|feeder| incomplete.get(&feeder.id).copied()))
        {
            if !tolerates_missing_rows(operator) && has_updating_outer_input(join) {
                return Err(obstacle(format!(
                    "{} would retract rows that {} has not stored",
                    operator.name, join.name
                )));
            }
            incomplete.insert(operator.id, join);
            format!("it lacks the earlier {}", omitted_rows(join))
        } else if is_materializer(operator)
            && upstream(graph, operator.id, |_| false)
                .into_iter()
                .any(|feeder| is_stateful(feeder) && !is_rebuilt(feeder))
        {
            "of the earlier rows with one primary key, it may prefer another than the last".to_owned()
        } else if feeders.iter().copied().filter(|feeder| !is_stateful(feeder)).chain([operator]).any(depends_on_time) {
            "its earlier rows were evaluated as if they had arrived during the update".to_owned()
        } else {
            continue;
        };
        let uid = uid(operator).to_owned();
        partial.push(PartialResult { uid, detail, update: input.number, since: None, has_known_keys: false });
    }
    for table in tables {
        let feeders = table.new.iter().flat_map(|sink| upstream(graph, sink.operator.id, |_| false));
        let affected: Vec<&Operator> = feeders.filter(|feeder| incomplete.contains_key(&feeder.id)).collect();
        let Some(join) = affected.first().and_then(|operator| incomplete.get(&operator.id)) else { continue };
        let sink = table.new[0];
        let has_rows = !table.old.is_empty() || input.is_former_sink(&sink.spec.connector);
        let can_keep_rows =
            sink.spec.connector.takes() != Takes::All && affected.iter().copied().all(tolerates_missing_rows);
        let is_at_risk = sink.storage() == SinkStorage::Stored && !can_keep_rows;
        if is_at_risk && has_rows {
            return Err(obstacle(format!(
                "{} would lose the results of the {}; --from-now can fill a new table without them",
                sink.operator.name,
                omitted_rows(join)
            )));
        }
        if is_at_risk && omits_expired_rows(join) && has_updating_kept_input(next, join) {
            return Err(obstacle(format!(
                "{} would retract the results of the {}",
                sink.operator.name,
                omitted_rows(join)
            )));
        }
        sinks.keep_old_rows(table);
    }
    Ok(partial)
}

/// Returns whether the results of other rows do not depend on a missing row, and its retraction does no harm.
fn tolerates_missing_rows(operator: &Operator) -> bool {
    is_materializer(operator) || matches!(operator.spec, OperatorSpec::Join(_))
}

fn has_updating_kept_input(next: &Branch, operator: &Operator) -> bool {
    let OperatorSpec::Join(join) = &operator.spec else { return false };
    next.kept_inputs.get(&operator.id).is_some_and(|(number, _)| join.inputs[*number].retracting)
}

/// Returns whether the rows that a join emits without a match can be retracted.
fn has_updating_outer_input(operator: &Operator) -> bool {
    let OperatorSpec::Join(join) = &operator.spec else { return false };
    (0..2).any(|input| join.kind.counts(input) && join.inputs[input].retracting)
}
