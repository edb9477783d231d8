//! The parts of a submission that a job stores for display, and the checks for submitting them again.
//!
//! Invariant: a stored script or setting contains no secret.

use std::collections::BTreeMap;

use weir_connector_kinds::secrets;
use weir_types::connector::MASK;
use weir_types::graph::{InputRules, JobGraph};
use weir_types::ids::Parallelism;
use weir_types::migration::JOB_PARAMETERS;
use weir_types::transaction::IGNORE_LOST_OUTPUT;
use weir_types::{Code, Error, Result};

/// The settings that belong to a job, and not to one of its versions.
const OF_THE_JOB: [&str; 3] = ["pipeline.name", "parallelism.default", "parallelism.min"];

/// Prepends a session's temporary declarations to an interactive statement, so that the stored script describes the
/// whole job, and masks the secrets.
pub(super) fn shown_script(declared: impl Iterator<Item = String>, statement: String) -> String {
    declared.chain([statement]).map(|text| weir_sql::without_secrets(&text)).collect::<Vec<_>>().join("\n")
}

/// Returns the value of [`weir_types::graph::JobOptions::overrides`] for a submission. Consent to lose output is
/// omitted, because it applies only to one restore.
pub(super) fn shown_overrides<'a>(
    settings: impl Iterator<Item = (&'a String, &'a String)>,
) -> BTreeMap<String, String> {
    let shown = |(key, value): (&String, &String)| {
        (key.clone(), if key == JOB_PARAMETERS { MASK } else { secrets::shown(key, value) }.to_owned())
    };
    settings.filter(|(key, _)| !OF_THE_JOB.contains(&key.as_str()) && *key != IGNORE_LOST_OUTPUT).map(shown).collect()
}

/// Rejects a job that was planned from a stored script or stored settings whose secrets are still masked.
pub(super) fn check_unmasked<'a>(
    settings: impl Iterator<Item = (&'a String, &'a String)>,
    graph: &'a JobGraph,
) -> Result<()> {
    let tables = graph.operators.iter().filter_map(|operator| operator.spec.table());
    let mut options = tables.flat_map(|(_, table)| &table.options).chain(&graph.options.other).chain(settings);
    match options.find(|(_, value)| *value == MASK) {
        None => Ok(()),
        Some((key, _)) => Err(Error::invalid(format!("the value of '{key}' is masked")).with_hint(
            "Weir stores scripts without their secrets. Print the script with `weir job script JOB`, fill in the \
             secrets, and pass it to this command.",
        )),
    }
}

/// Returns a stored graph as it is deployed again. `state_migrations` referred to the state that it started from.
pub(crate) fn redeployed(graph: &JobGraph, parallelism: Parallelism) -> Result<JobGraph> {
    let mut graph = graph.clone().at_parallelism(parallelism)?;
    graph.options.state_migrations.clear();
    graph.options.holds_input = false;
    Ok(graph)
}

/// Lets a stored graph replace and delete by key the rows that have expired in `current`, although it lacks that TTL.
///
/// # Errors
/// `FAILED_PRECONDITION` if the graphs differ in more than their settings, so that only the planner could derive the rules.
pub(super) fn with_expiry_rules(mut graph: JobGraph, current: &JobGraph) -> Result<JobGraph> {
    let expired = current.expired_operators();
    let rules = current.options.expiry_rules.iter().filter(|(_, rules)| rules.inputs != <[InputRules; 2]>::default());
    if graph.allows_for_expired(&expired) || rules.clone().next().is_none() {
        return Ok(graph);
    }
    if graph.operators != current.operators || graph.edges != current.edges {
        return Err(Error::new(
            Code::FailedPrecondition,
            "the previous version cannot delete the rows that the TTL has removed",
        )
        .with_hint("Pass the previous script to `weir update` instead."));
    }
    for uid in expired.difference(&graph.expired_operators()) {
        graph.options.expiry_rules.entry(uid.clone()).or_default().had_ttl = true;
    }
    for (uid, rules) in rules {
        let own = graph.options.expiry_rules.entry(uid.clone()).or_default();
        for (own, input) in own.inputs.iter_mut().zip(&rules.inputs) {
            if input.forwards_deletes || *own == InputRules::default() {
                own.clone_from(input);
            }
        }
    }
    Ok(graph)
}

/// Removes the consent to drop output or watermarks, which applies only to the snapshot for which it was given.
pub(crate) fn withdraw_consent(graph: &mut JobGraph) {
    graph.options.other.remove(IGNORE_LOST_OUTPUT);
    graph.options.event_time.reset_ahead_ms = None;
}

/// Returns the job name for a query, which is the beginning of its text.
pub(super) fn title(query: &str) -> String {
    const TITLE_CHARACTERS: usize = 40;
    let words = query.split_whitespace().collect::<Vec<_>>().join(" ");
    match words.char_indices().nth(TITLE_CHARACTERS) {
        Some((end, _)) => format!("{}…", &words[..end]),
        None => words,
    }
}
