//! Decides which rows each table receives at the switch. The statements that write one table are planned together,
//! because a row can move from one to another, and several can produce the same key.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::connector::{SinkStorage, TableRelation};
use weir_types::graph::Operator;
use weir_types::ids::OperatorId;
use weir_types::migration::StateVerdict;
use weir_types::output::CommittedSink;
use weir_types::update::{PartialResult, ResultPath, SinkCorrection};

use super::dead_letters::new_failures;
use super::operators::{is_stateful, uid, upstream};
use super::results::{Origins, collect, is_correctable, is_volatile};
use super::reversal::may_keep_abandoned_rows;
use super::rollback::{Resumption, resumption};
use super::shadow::Branch;
use super::sink_table::{Sink, SinkTable};
use super::sources::{record, scan};
use super::steps::{PARTIAL_SINK, UNEXPIRED_SINK};
use super::strategy::ReturningSinks;
use super::unexpired::UnexpiredResults;
use super::{UpdateInput, appends, obstacle, resync};

/// The effect of an update on a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SinkEffect {
    Kept,
    Corrected,
    /// The sink is corrected, and receives its unchanged rows too.
    Rewritten,
    /// The statement is new, and writes its past results in the order of this column.
    Filled(Option<usize>),
    /// The statement returns to an append-only table, and writes the results that the table has missed.
    Resumed,
    /// The sink is append-only, and its results change.
    Continued,
    /// The sink should be corrected or filled, but receives only the results of new rows.
    Partial,
}

/// The decisions about all sinks.
#[derive(Default)]
pub(super) struct SinkPlan {
    pub(super) corrections: Vec<SinkCorrection>,
    effects: BTreeMap<OperatorId, SinkEffect>,
    /// The partial sinks that lack only the effect of the edit on expired results.
    unexpired: BTreeSet<OperatorId>,
}

impl SinkPlan {
    pub(super) fn effect(&self, sink: OperatorId) -> SinkEffect {
        self.effects.get(&sink).copied().unwrap_or(SinkEffect::Kept)
    }

    fn set_effect(&mut self, sinks: &[Sink<'_>], effect: SinkEffect) {
        for sink in sinks {
            self.effects.insert(sink.operator.id, effect);
            self.unexpired.remove(&sink.operator.id);
        }
    }

    /// Describes the way in which a sink is partial.
    pub(super) fn partial_detail(&self, sink: OperatorId) -> &'static str {
        if self.unexpired.contains(&sink) { UNEXPIRED_SINK } else { PARTIAL_SINK }
    }

    /// Adds a correction with the unexpired results of `sinks`. `has_old_results` is false if the table may differ from them.
    fn add_unexpired(&mut self, sinks: &[Sink<'_>], correction: SinkCorrection, has_old_results: bool) {
        self.corrections.push(correction);
        self.set_effect(sinks, SinkEffect::Partial);
        self.unexpired.extend(sinks.iter().filter(|_| has_old_results).map(|sink| sink.operator.id));
    }

    /// Records that an append-only sink receives other rows, although the comparison has found no difference.
    pub(super) fn mark_continued(&mut self, sink: Sink<'_>) {
        if self.effect(sink.operator.id) == SinkEffect::Kept {
            self.set_effect(&[sink], SinkEffect::Continued);
        }
    }

    /// Lets a table receive its new results, but no deletes, because these results lack some of its rows.
    pub(super) fn keep_old_rows(&mut self, table: &SinkTable<'_>) {
        for correction in &mut self.corrections {
            if table.new.iter().any(|sink| sink.operator.id == correction.sink) {
                correction.old.clear();
            }
        }
        self.set_effect(&table.new, SinkEffect::Partial);
    }

    /// Plans one table, and adds the collectors that it needs to the branches.
    pub(super) fn add(
        &mut self,
        input: &UpdateInput<'_>,
        table: &SinkTable<'_>,
        next: &mut Branch,
        past: &mut Branch,
    ) -> Result<()> {
        let (mut changed, added): (Vec<Sink<'_>>, Vec<_>) =
            table.new.iter().partition(|sink| sink.is_among(&table.old));
        changed.retain(|sink| input.has_other_results(sink.uid()));
        if table.new[0].storage() == SinkStorage::Discarded {
            self.set_effect(&[changed, added].concat(), SinkEffect::Continued);
            return Ok(());
        }
        let is_updating = table.old.iter().any(|sink| is_correctable(&input.job.graph, sink.operator))
            || table.new.iter().any(|sink| is_correctable(input.graph, sink.operator));
        if !is_updating {
            match check_appends(input, table, &changed) {
                Ok(()) => self.set_effect(&changed, SinkEffect::Continued),
                Err(_) if input.accepts_partial() => self.set_effect(&table.new, SinkEffect::Partial),
                Err(error) => return Err(error),
            }
            return self.fill(input, &added, next);
        }
        table.check_key()?;
        let loses_statement = table.old.iter().any(|old| !old.is_among(&table.new));
        if changed.is_empty() && !loses_statement && !table.may_have_moved(input) && !needs_repair(input, table) {
            return self.fill(input, &added, next);
        }
        self.correct(input, table, next, past)
    }

    /// Plans the past results of new statements of one table.
    fn fill(&mut self, input: &UpdateInput<'_>, sinks: &[Sink<'_>], next: &mut Branch) -> Result<()> {
        let Some(first) = sinks.first() else { return Ok(()) };
        if let Some(way) = resumption(input, sinks) {
            if way == Resumption::Replay {
                let order = input.timings.get(first.uid()).and_then(|timing| timing.time_column);
                let new = new_results(input, sinks, next);
                next.resumed.extend(sinks.iter().map(|sink| sink.operator.id));
                self.corrections.push(SinkCorrection { order, new, ..correction(*first, *first) });
            }
            self.set_effect(sinks, SinkEffect::Resumed);
            return Ok(());
        }
        let identity = input.identities.of(&first.spec.connector);
        let is_refilled = input.strategy.returning_sinks != ReturningSinks::Unknown
            && input.output.refillable_sinks.iter().any(|old| old.relation(&identity) == TableRelation::Same);
        let is_former =
            (!is_refilled && input.is_former_sink(&first.spec.connector)) || may_keep_abandoned_rows(input, sinks);
        let is_upsert = first.spec.connector.takes() == Takes::AllButUpdateBefore && !first.spec.primary_key.is_empty();
        let is_updating = sinks.iter().any(|sink| is_correctable(input.graph, sink.operator));
        if input.accepts_partial() {
            for sink in sinks.iter().filter(|sink| is_former && !input.graph.changelog(sink.operator.id).is_inserts()) {
                check_no_empty_state(input, *sink)?;
            }
            let would_repeat = is_former && first.spec.connector.takes() == Takes::All;
            if !is_updating || would_repeat {
                return self.leave_partial(input, sinks);
            }
            if !is_in_state(input, &[], sinks) {
                let Some(UnexpiredResults { new, .. }) = UnexpiredResults::of(input, next, &[], sinks) else {
                    return self.leave_partial(input, sinks);
                };
                self.add_unexpired(sinks, SinkCorrection { new, ..correction(*first, *first) }, !is_former);
                return Ok(());
            }
        } else if is_former && !(is_upsert && input.strategy.returning_sinks == ReturningSinks::Overwritten) {
            return Err(obstacle(format!(
                "{} already has rows from an earlier version of the job, which would be repeated or left behind; \
                 empty the table, or create the topic or stream again",
                first.operator.name
            )));
        }
        let is_ordered = sinks.iter().all(|sink| input.graph.changelog(sink.operator.id).is_inserts());
        let order =
            if is_ordered { input.timings.get(first.uid()).and_then(|timing| timing.time_column) } else { None };
        self.corrections.push(SinkCorrection {
            order,
            new: new_results(input, sinks, next),
            ..correction(*first, *first)
        });
        self.set_effect(sinks, if is_former { SinkEffect::Partial } else { SinkEffect::Filled(order) });
        Ok(())
    }

    fn correct(
        &mut self,
        input: &UpdateInput<'_>,
        table: &SinkTable<'_>,
        next: &mut Branch,
        past: &mut Branch,
    ) -> Result<()> {
        let first = table.new[0];
        let name = &first.operator.name;
        // Without a key, each statement has its own rows, so the unchanged ones need not be compared.
        let is_involved = |sink: &Sink<'_>| !sink.spec.primary_key.is_empty() || input.has_other_results(sink.uid());
        let old: Vec<_> = table.old.iter().copied().filter(is_involved).collect();
        let new: Vec<_> = table.new.iter().copied().filter(is_involved).collect();
        check_no_reset(input, &old)?;
        let doubt = doubt(input, table);
        let problem = match &doubt {
            _ if table.has_other_writers(input) => Some("the script declares its table in several ways"),
            Some(doubt) if first.needs_old_rows() => Some(doubt.as_str()),
            _ => None,
        };
        let writer = new.first().copied().unwrap_or(first);
        if input.accepts_partial() {
            if table.has_other_writers(input) {
                return self.leave_partial(input, &table.new);
            }
            if !is_in_state(input, &old, &new) {
                let Some(results) = UnexpiredResults::of(input, next, &old, &new) else {
                    return self.leave_partial(input, &table.new);
                };
                let correction = SinkCorrection {
                    old: results.old,
                    new: results.new,
                    rewrites_all: doubt.is_some(),
                    ..correction(table.old[0], writer)
                };
                self.add_unexpired(&[new, vec![writer]].concat(), correction, !table.may_have_moved(input));
                return Ok(());
            }
        } else if let Some(problem) = problem {
            return Err(obstacle(format!("the old rows of {name} cannot be replaced, because {problem}")));
        }
        let stored = resync::stored_rows(input, table, past)?;
        let is_distrusted = input.strategy.resync.is_some_and(|resync| resync.rewrites) && stored.is_none();
        // A job that holds its input does not repeat the rows that it wrote after its snapshot.
        let may_be_ahead = input.job.graph.options.holds_input
            && writer.spec.connector.takes() == Takes::AllButUpdateBefore
            && CommittedSink::of(input.graph).iter().all(|committed| committed.uid != writer.uid());
        self.corrections.push(SinkCorrection {
            old: if stored.is_some() { Vec::new() } else { old_results(input, &old, past)? },
            new: new_results(input, &new, next),
            rewrites_all: doubt.is_some() || is_distrusted || may_be_ahead,
            stored,
            ..correction(table.old[0], writer)
        });
        let effect = match (problem, &doubt) {
            (Some(_), _) => SinkEffect::Partial,
            (None, Some(_)) => SinkEffect::Rewritten,
            (None, None) => SinkEffect::Corrected,
        };
        self.set_effect(&[new, vec![writer]].concat(), effect);
        Ok(())
    }

    /// Lets sinks continue without their past results.
    fn leave_partial(&mut self, input: &UpdateInput<'_>, sinks: &[Sink<'_>]) -> Result<()> {
        let retracts =
            |sink: &&Sink<'_>| sink.needs_old_rows() && !input.graph.changelog(sink.operator.id).is_inserts();
        if let Some(sink) = sinks.iter().find(retracts) {
            return Err(obstacle(format!("{} would retract rows that it has never written", sink.operator.name)));
        }
        self.set_effect(sinks, SinkEffect::Partial);
        Ok(())
    }

    /// Compares the results of a table's unchanged statements after a rebuild, because shadows replace the operators
    /// that have fed them, and may have broken ties differently.
    pub(super) fn keep_consistent(&mut self, input: &UpdateInput<'_>, table: &SinkTable<'_>) {
        let is_kept = |sink: &Sink<'_>| self.effect(sink.operator.id) == SinkEffect::Kept;
        let kept: Vec<_> = table.new.iter().copied().filter(is_kept).collect();
        let compare = |sinks: &[Sink<'_>]| {
            let mut both = correction(sinks[0], sinks[0]);
            for sink in sinks {
                let old = table.old.iter().find(|old| old.uid() == sink.uid())?;
                both.old.extend(Origins::Complete.old_paths(input, old.operator)?);
                both.new.extend(Origins::Complete.paths(input.graph, sink.operator)?);
            }
            (is_correctable(input.graph, sinks[0].operator) && !is_volatile(input, &both.old)).then_some(both)
        };
        if table.new[0].storage() != SinkStorage::Discarded {
            self.corrections.extend(kept.chunk_by(|sink, _| !sink.spec.primary_key.is_empty()).filter_map(compare));
        }
    }
}

/// Returns a correction without any results.
pub(super) fn correction(old: Sink<'_>, new: Sink<'_>) -> SinkCorrection {
    let columns = new.operator.schema.fields().iter();
    SinkCorrection {
        sink: new.operator.id,
        old_columns: columns.map(|field| old.operator.schema.index_of(field.name()).ok()).collect(),
        removed_columns: if new.can_retract_removed_columns() { old.columns_removed_by(new) } else { Vec::new() },
        old: Vec::new(),
        new: Vec::new(),
        rewrites_all: false,
        omits_old_values: false,
        order: None,
        stored: None,
    }
}

/// Returns whether the old and the new results of some statements can be computed without a replay.
fn is_in_state(input: &UpdateInput<'_>, old: &[Sink<'_>], new: &[Sink<'_>]) -> bool {
    old.iter().all(|sink| Origins::Complete.old_paths(input, sink.operator).is_some())
        && new.iter().all(|sink| Origins::Complete.new_paths(input.graph, sink.operator).is_some())
}

/// Returns whether a partial upsert table receives all rows again although its statements are unchanged. If that cannot
/// make the table exact, only the first update after the cause does it.
fn needs_repair(input: &UpdateInput<'_>, table: &SinkTable<'_>) -> bool {
    let is_due = |old: &Sink<'_>| {
        // A job counts its updates from 1, also if it has inherited the cause from its predecessor.
        let is_first = |partial: &PartialResult| input.number == 1 || partial.update.saturating_add(1) == input.number;
        input.partial_results(old.uid()).any(|partial| !input.has_unknown_rows(old.uid()) || is_first(partial))
    };
    table.old.iter().any(is_due)
        && !table.new[0].needs_old_rows()
        && !table.has_other_writers(input)
        && is_in_state(input, &table.old, &table.new)
}

/// Returns why a table may not hold the old results as the new version would write them.
fn doubt(input: &UpdateInput<'_>, table: &SinkTable<'_>) -> Option<String> {
    if table.new[0].storage() != SinkStorage::Stored {
        None
    } else if table.may_have_moved(input) {
        Some("it is not known to be the same table as before".to_owned())
    } else if table.old.iter().any(|old| input.was_partial(old.uid())) {
        Some("an earlier update has left them partial".to_owned())
    } else {
        table.changed_form()
    }
}

fn new_results(input: &UpdateInput<'_>, sinks: &[Sink<'_>], next: &mut Branch) -> Vec<ResultPath> {
    // A correction only counts the rows that fail, whereas the shadows before a collector write dead letters.
    let is_safe = |paths: &Vec<ResultPath>| {
        input.accepts_partial()
            || paths.iter().flat_map(|path| &path.steps).all(|step| new_failures(input, *step).is_none())
    };
    let results = |sink: &Sink<'_>| {
        Origins::Complete
            .new_paths(input.graph, sink.operator)
            .filter(is_safe)
            .unwrap_or_else(|| collect(next, sink.operator))
    };
    sinks.iter().flat_map(results).collect()
}

fn old_results(input: &UpdateInput<'_>, sinks: &[Sink<'_>], past: &mut Branch) -> Result<Vec<ResultPath>> {
    let mut results = Vec::new();
    for &Sink { operator, .. } in sinks {
        let mut feeders = upstream(&input.job.graph, operator.id, |_| false).into_iter().chain([operator]);
        results.extend(match Origins::Complete.old_paths(input, operator) {
            Some(paths) => paths,
            None if input.strategy.resync.is_some() => {
                return Err(obstacle(format!("the old rows of {} cannot be computed again", operator.name)));
            }
            None if feeders.any(|feeder| input.has_unknown_rows(uid(feeder))) => {
                return Err(obstacle(format!(
                    "the old rows of {} are partial, so a replay cannot find them",
                    operator.name
                )));
            }
            None => collect(past, operator),
        });
    }
    Ok(results)
}

/// Rejects empty state before a table whose accumulated results it would delete or overwrite.
fn check_no_reset(input: &UpdateInput<'_>, old_sinks: &[Sink<'_>]) -> Result<()> {
    let old_graph = &input.job.graph;
    let accumulates = |old: &&Sink<'_>| {
        Origins::Complete.paths(old_graph, old.operator).is_some() || !old_graph.changelog(old.operator.id).is_inserts()
    };
    let accumulated: Vec<_> = old_sinks.iter().filter(accumulates).copied().collect();
    Sink::all(input.graph)
        .filter(|sink| sink.is_among(&accumulated))
        .try_for_each(|sink| check_no_empty_state(input, sink))
}

pub(super) fn check_no_empty_state(input: &UpdateInput<'_>, sink: Sink<'_>) -> Result<()> {
    for feeder in upstream(input.graph, sink.operator.id, |_| false) {
        let Some(compared) = input.comparison.operator(uid(feeder)) else { continue };
        let starts_empty = compared.from.is_none() && matches!(compared.state, StateVerdict::Partial { .. });
        if starts_empty && !adds_new_tables(input, feeder) {
            return Err(obstacle(format!(
                "{} would start empty, so {} would lose its results",
                feeder.name, sink.operator.name
            )));
        }
    }
    Ok(())
}

/// Returns whether an operator reads only new tables, and adds its results to state that is kept.
fn adds_new_tables(input: &UpdateInput<'_>, operator: &Operator) -> bool {
    let is_running = |feeder: &Operator| scan(feeder).is_some() && record(&input.job.sources, uid(feeder)).is_some();
    let is_kept = |consumer: &Operator| {
        is_stateful(consumer)
            && input.comparison.operator(uid(consumer)).is_some_and(|compared| compared.from.is_some())
    };
    !upstream(input.graph, operator.id, |_| false).into_iter().any(is_running)
        && input.graph.downstream(operator.id).into_iter().any(is_kept)
}

/// Checks that an append-only table receives the results of every input row once.
fn check_appends(input: &UpdateInput<'_>, table: &SinkTable<'_>, changed: &[Sink<'_>]) -> Result<()> {
    let name = &table.new[0].operator.name;
    if table.may_have_moved(input) {
        return Err(obstacle(format!("{name} may or may not be the table that has the earlier rows")));
    }
    // The statements that write one table are matched by their order, so the last one may not be the new one.
    if !changed.is_empty() && table.new.iter().any(|sink| !sink.is_among(&table.old)) {
        return Err(obstacle(format!(
            "{name} could repeat rows, unless its new INSERT follows the existing ones and these are unchanged"
        )));
    }
    for old in &table.old {
        if let Some(new) = changed.iter().find(|new| new.uid() == old.uid()) {
            appends::check(input, old.operator, new.operator)?;
        }
    }
    Ok(())
}
