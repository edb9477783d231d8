//! Describes the plan of an update for users.

use weir_types::graph::{Operator, OperatorSpec, WindowSpec};
use weir_types::migration::StateVerdict;
use weir_types::spelling::plural;
use weir_types::update::{ShadowRole, UpdateRecipe};

use super::operators::{find, is_stateful, uid, upstream};
use super::shadow::Branch;
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::{Compaction, records_to_read};
use super::window_cuts::new_window;
use super::{UpdateInput, copies};
use crate::metadata::{JobVersion, SourceRecord, UpdateStep};

/// The description of a sink that is neither corrected nor filled exactly.
pub(super) const PARTIAL_SINK: &str = "the results of earlier rows may be missing or outdated";
/// The description of a sink that is corrected or filled from state with a TTL. The history of a job stores it.
pub(super) const UNEXPIRED_SINK: &str = "the results whose state has expired may be missing or outdated";

/// Lists the differences between the versions that require past input.
pub(super) fn changes(input: &UpdateInput<'_>) -> String {
    let mut changes = Vec::new();
    for operator in &input.graph.operators {
        let Some(compared) = input.comparison.operator(uid(operator)) else { continue };
        let reason = match (&operator.spec, &compared.state) {
            (OperatorSpec::Sink(_), _) if compared.from.is_none() => Some("the sink is new"),
            (OperatorSpec::Sink(_), _) => compared.changed_results.as_deref(),
            (_, StateVerdict::Rebuilt { reason }) => Some(reason.as_str()),
            (_, StateVerdict::Partial { changes }) => changes.first().map(String::as_str),
            _ => None,
        };
        let reason = reason.or(new_window(input, operator).map(|_| "the window has changed"));
        changes.extend(reason.map(|reason| format!("{}: {reason}", operator.name)));
    }
    if changes.is_empty() { "the results of the query are unchanged".to_owned() } else { changes.join("; ") }
}

/// Describes the effect on every source, stateful operator and sink.
pub(super) fn describe(
    input: &UpdateInput<'_>,
    next: &Branch,
    combined: Option<&JobVersion>,
    recipe: &UpdateRecipe,
    sinks: &SinkPlan,
) -> Vec<UpdateStep> {
    let step = |operator: &Operator, (action, detail): (&str, String)| UpdateStep {
        operator: operator.name.clone(),
        action: action.to_owned(),
        detail,
    };
    let of_dead_letters = input.graph.dead_letter_operators();
    let mut steps = Vec::new();
    for operator in &input.graph.operators {
        let Some(compared) = input.comparison.operator(uid(operator)) else { continue };
        let effect = match (&operator.spec, &compared.state) {
            (OperatorSpec::Source(_), _) => source_effect(input, operator, combined, recipe, sinks),
            (OperatorSpec::Sink(_), _) if of_dead_letters.contains(&operator.id) && compared.from.is_none() => {
                ("continued", "receives the dead letters that occur after the switch".to_owned())
            }
            (OperatorSpec::Sink(_), _) if is_recomputed(next, sinks, operator) => {
                sink_effect(operator, SinkEffect::Corrected, sinks)
            }
            (OperatorSpec::Sink(_), _) => sink_effect(operator, sinks.effect(operator.id), sinks),
            (_, StateVerdict::Rebuilt { reason }) => {
                ("rebuilt", format!("from {}: {reason}", origins(input, next, operator)))
            }
            _ if next.rebuilt.contains(&operator.id) => (
                "rebuilt",
                format!("from {}: it is connected to an operator that needs past rows", origins(input, next, operator)),
            ),
            (_, StateVerdict::Migrated { changes }) => ("migrated", changes.join("; ")),
            (_, StateVerdict::Partial { changes }) => ("partial", changes.join("; ")),
            (_, StateVerdict::Kept) => ("kept", String::new()),
        };
        steps.push(step(operator, with_window_change(input, operator, effect)));
    }
    for old in input.job.graph.operators.iter().filter(|old| old.uid.is_some() && find(input.graph, uid(old)).is_none())
    {
        if input
            .comparison
            .operators
            .iter()
            .all(|compared| compared.from != old.uid && (compared.name != old.name || !is_stateful(old)))
        {
            steps.push(step(old, ("removed", String::new())));
        }
    }
    steps
}

/// Adds the change of an aggregation's windows to the effect on its state.
fn with_window_change(
    input: &UpdateInput<'_>,
    operator: &Operator,
    (action, detail): (&'static str, String),
) -> (&'static str, String) {
    let (changed_action, change) = match new_window(input, operator) {
        None => return (action, detail),
        Some(WindowSpec::Session { .. }) => ("partial", "the open sessions continue, and new rows have the new gap"),
        Some(_) => {
            ("migrated", "the old windows continue up to a boundary that both versions share, and the new ones follow")
        }
    };
    match action {
        "kept" => (changed_action, change.to_owned()),
        "migrated" => (changed_action, format!("{change}; {detail}")),
        _ => (action, format!("{detail}; {change}")),
    }
}

/// Returns whether the sink of an unchanged statement is compared with state that is rebuilt for another statement.
fn is_recomputed(next: &Branch, sinks: &SinkPlan, sink: &Operator) -> bool {
    let corrections = sinks.corrections.iter().filter(|correction| correction.sink == sink.id);
    sinks.effect(sink.id) == SinkEffect::Kept
        && corrections.flat_map(|correction| &correction.new).any(|path| next.rebuilt.contains(&path.origin))
}

fn sink_effect(sink: &Operator, effect: SinkEffect, sinks: &SinkPlan) -> (&'static str, String) {
    let (action, detail) = match effect {
        SinkEffect::Kept => ("kept", ""),
        SinkEffect::Corrected => ("corrected", "receives the difference between the old and the new results"),
        SinkEffect::Rewritten => ("corrected", "receives all new results, and deletes for the remaining old ones"),
        SinkEffect::Filled(None) => ("filled", "receives all results so far, in no particular order"),
        SinkEffect::Filled(Some(column)) => {
            return ("filled", format!("receives all results so far, ordered by {}", sink.schema.field(column).name()));
        }
        SinkEffect::Resumed => ("filled", "receives the results that it has missed since its statement was removed"),
        SinkEffect::Continued if is_materialized(sink) => {
            ("replaced", "the table has the new version's rows after the switch")
        }
        SinkEffect::Continued => ("continued", "append-only: the rows written before the switch stay as they are"),
        SinkEffect::Partial => ("partial", sinks.partial_detail(sink.id)),
    };
    (action, detail.to_owned())
}

/// Returns whether a sink stands for a materialized table, whose rows are those of the state before it.
fn is_materialized(sink: &Operator) -> bool {
    matches!(&sink.spec, OperatorSpec::Sink(spec) if spec.connector.kind.descriptor().is_materialized)
}

fn source_effect(
    input: &UpdateInput<'_>,
    source: &Operator,
    combined: Option<&JobVersion>,
    recipe: &UpdateRecipe,
    sinks: &SinkPlan,
) -> (&'static str, String) {
    if find(&input.job.graph, uid(source)).is_none() {
        let is_resumed = recipe.resumed.iter().any(|resumed| resumed.uid == uid(source));
        let is_shadow = |shadow: &SourceRecord| ShadowRole::parse(&shadow.uid).is_some_and(|(_, of)| of == uid(source));
        let is_append_only = |sink: &Operator| sinks.effect(sink.id) == SinkEffect::Continued && !is_materialized(sink);
        let detail = if is_resumed {
            "read from where an earlier version stopped"
        } else if combined.is_some_and(|combined| combined.sources.iter().any(is_shadow))
            && input.graph.downstream(source.id).into_iter().any(is_append_only)
        {
            "its past rows rebuild the state, but append-only sinks do not receive their results"
        } else {
            "read from its start position"
        };
        return ("added", detail.to_owned());
    }
    let uids = [ShadowRole::Replay, ShadowRole::Past, ShadowRole::Missed].map(|role| role.uid(uid(source)));
    let shadows =
        combined.into_iter().flat_map(|combined| &combined.sources).filter(|shadow| uids.contains(&shadow.uid));
    let skips_input = recipe.goals.iter().any(|(shadow, ..)| uids.contains(shadow));
    let mut detail = match shadows.map(|shadow| records_to_read(input, uid(source), shadow)).reduce(u64::saturating_add)
    {
        Some(_) if copies::connector(input.graph, uid(source)).is_some() => "its current rows are copied".to_owned(),
        Some(records) if skips_input => format!("about {}, for the open windows", plural(records, "record")),
        Some(0) if input.strategy.savepoint.is_none() => "from its start".to_owned(),
        Some(records) => format!("about {}", plural(records, "record")),
        None => return ("kept", String::new()),
    };
    if let Some(Compaction::Unknown(topic)) = input.compactions.get(uid(source)) {
        detail += &format!("; exact only if topic '{topic}', whose settings cannot be read, is not compacted");
    }
    ("replayed", detail)
}

/// Names the tables and the state from which an operator is rebuilt.
fn origins(input: &UpdateInput<'_>, next: &Branch, operator: &Operator) -> String {
    let is_copied = |operator: &Operator| is_stateful(operator) && !next.rebuilt.contains(&operator.id);
    let origin = |operator: &Operator| match &operator.spec {
        OperatorSpec::Source(source) => Some(format!("table {}", source.table)),
        _ => is_copied(operator).then(|| format!("the state of {}", operator.name)),
    };
    let saved = input.strategy.savepoint.iter().map(|savepoint| format!("savepoint {}", savepoint.id));
    let needed = next.without_kept_inputs();
    let feeders = upstream(&needed, operator.id, is_copied);
    let joins = feeders.iter().copied().chain([operator]).filter(|join| next.kept_inputs.contains_key(&join.id));
    let kept = joins.map(|join| format!("the stored rows of one input of {}", join.name));
    saved.chain(kept).chain(feeders.iter().copied().rev().filter_map(origin)).collect::<Vec<_>>().join(" and ")
}
