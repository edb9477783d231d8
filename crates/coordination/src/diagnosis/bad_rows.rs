//! Reports the rows that a job has skipped, changed, diverted or forgotten, and the warnings of its connectors.
//!
//! These findings come from totals and warnings instead of rates, so they need no period of measurement and outlive the
//! job. They quote only the messages of warnings, which never contain record data.

use std::collections::BTreeSet;

use weir_types::load::{BadRows, ExpiryCounts};
use weir_types::spelling::plural;
use weir_types::{Code, Error};

use super::{Evidence, Finding, FindingKind, OperatorDiagnosis, OperatorKind};

pub(super) fn findings(evidence: &Evidence<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for operator in &evidence.operators {
        let of_operator = [
            malformed_records(evidence, operator),
            dead_letters(operator),
            skipped_rows(operator),
            expired_state(operator),
            connector_warning(evidence, operator),
        ];
        findings.extend(of_operator.into_iter().flatten().map(|finding| finding.at(operator.node.id, None)));
    }
    findings
}

/// Returns whether a source has read records that did not become rows as they are.
pub(super) fn has_bad_input(evidence: &Evidence<'_>, source: &OperatorDiagnosis) -> bool {
    source.totals.bad_rows.dead_letters > 0 || malformed_records(evidence, source).is_some()
}

fn malformed_records(evidence: &Evidence<'_>, operator: &OperatorDiagnosis) -> Option<Finding> {
    let OperatorDiagnosis { node, totals, .. } = operator;
    let BadRows { skipped, nulled, .. } = totals.bad_rows;
    let warnings = messages(evidence, operator, |warning| warning.code == Code::MalformedRecord);
    if node.kind != OperatorKind::Source || (warnings.is_none() && skipped == 0 && nulled == 0) {
        return None;
    }
    let causes = warnings.map_or_else(String::new, |warnings| format!(" ({warnings})"));
    let mut sentences = vec![format!("{} has malformed input{causes}.", node.name)];
    if skipped > 0 {
        sentences.push(format!("It has skipped {}.", plural(skipped, "record")));
    }
    if nulled > 0 {
        sentences.push(format!("It has read values of {} as NULL.", plural(nulled, "record")));
    }
    let advice = "Compare the table's format and columns with its records. The subtask's warning has the details.";
    Some(Finding::new(FindingKind::MalformedRecords, sentences.join(" "), advice))
}

fn dead_letters(OperatorDiagnosis { node, totals, .. }: &OperatorDiagnosis) -> Option<Finding> {
    let count = totals.bad_rows.dead_letters;
    (count > 0).then(|| {
        let message = format!("{} (operator {}) has written {}.", node.name, node.id, plural(count, "dead letter"));
        let advice = "The table that 'error-handling.log.target' names has the rows and their errors.";
        Finding::new(FindingKind::DeadLetters, message, advice)
    })
}

fn skipped_rows(OperatorDiagnosis { node, totals, .. }: &OperatorDiagnosis) -> Option<Finding> {
    let BadRows { skipped, nulled, .. } = totals.bad_rows;
    if node.kind == OperatorKind::Source || (skipped == 0 && nulled == 0) {
        return None;
    }
    let mut message = format!("{} (operator {}) has skipped {}", node.name, node.id, plural(skipped, "row"));
    if nulled > 0 {
        message = format!("{message}, and has read values of {} as NULL", plural(nulled, "record"));
    }
    Some(Finding::new(FindingKind::SkippedRows, message + ".", "The subtask's warning has the cause."))
}

fn expired_state(OperatorDiagnosis { node, totals, .. }: &OperatorDiagnosis) -> Option<Finding> {
    let ExpiryCounts { expired_rows, unmatched_changes } = totals.expiry;
    // Without any expiry, an unmatched change stems from a changelog that was not read from its beginning.
    if expired_rows == 0 {
        return None;
    }
    let expired =
        format!("The TTL has removed {} from {} (operator {}).", plural(expired_rows, "row"), node.name, node.id);
    let advice = "If such rows can still change or match, raise 'table.exec.state.ttl'.";
    Some(match unmatched_changes {
        0 => Finding::new(FindingKind::ExpiredState, expired, advice),
        count => Finding::new(
            FindingKind::UnmatchedChanges,
            format!("{expired} {} found no state.", plural(count, "change")),
            advice,
        ),
    })
}

/// Warnings belong to a subtask, so they are reported for the head of its chain.
fn connector_warning(evidence: &Evidence<'_>, operator: &OperatorDiagnosis) -> Option<Finding> {
    let node = &operator.node;
    if node.id.0 != node.chain.0 {
        return None;
    }
    let is_source = node.kind == OperatorKind::Source;
    let is_covered = |code: Code| code == Code::MalformedRecord || (is_source && code.is_retryable());
    let warnings = messages(evidence, operator, |warning| !is_covered(warning.code))?;
    let message = format!("The chain of {} warns: {warnings}.", node.name);
    Some(Finding::new(FindingKind::ConnectorWarning, message, "The subtask's warning has the details and the remedy."))
}

/// Joins the distinct messages of the selected warnings of an operator's subtasks.
fn messages(evidence: &Evidence<'_>, operator: &OperatorDiagnosis, selects: impl Fn(&Error) -> bool) -> Option<String> {
    let warnings = evidence.subtasks_of(operator.node.chain).flat_map(|subtask| &subtask.progress.warnings);
    let selected = warnings.filter(|warning| selects(warning));
    let messages: BTreeSet<&str> = selected.map(|warning| warning.message.as_str()).collect();
    (!messages.is_empty()).then(|| Vec::from_iter(messages).join("; "))
}
