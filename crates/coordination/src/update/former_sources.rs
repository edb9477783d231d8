//! Remembers the splits that updates remove from a job, and continues them if a later version reads them again.
//!
//! Invariant: no state and no sink receives a record that it already reflects.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::connector::{SinkStorage, TableRelation};
use weir_types::graph::{JobGraph, Operator, OperatorSpec, SourceSpec};
use weir_types::snapshot::{SourcePositions, SplitPosition};
use weir_types::update::{FormerSource, PartialResult, ShadowRole, UpdateRecipe};

use super::appends::is_same;
use super::operators::{find, is_stateful, uid, upstream};
use super::shadow::Branch;
use super::sinks::{SinkEffect, SinkPlan};
use super::sources::{record, scan};
use super::{UpdateInput, copies, listings, obstacle, rollback};
use crate::metadata::{JobVersion, SourceRecord};

/// The decisions of an update that determine which operators still reflect the records of former sources.
pub(super) struct FormerSources<'a> {
    pub(super) input: &'a UpdateInput<'a>,
    pub(super) next: &'a Branch,
    pub(super) sinks: &'a SinkPlan,
}

impl FormerSources<'_> {
    /// Adds the positions at which the splits of former sources continue to the recipe.
    pub(super) fn resume(
        &self,
        new: &JobVersion,
        combined: Option<&JobVersion>,
        recipe: &mut UpdateRecipe,
    ) -> Result<()> {
        let input = self.input;
        for source in &new.sources {
            let Some(operator) = find(input.graph, &source.uid) else { continue };
            let Some(spec) = scan(operator) else { continue };
            let shadows = [ShadowRole::Replay, ShadowRole::Next].map(|role| role.uid(&source.uid));
            let has_shadow =
                combined.is_some_and(|combined| combined.sources.iter().any(|other| shadows.contains(&other.uid)));
            // The shadow of a new table passes the old positions while the new version has no sinks.
            if has_shadow && record(&input.job.sources, &source.uid).is_none() {
                continue;
            }
            let mut resumed: BTreeMap<String, (SplitPosition, &FormerSource)> = BTreeMap::new();
            for former in &input.output.former_sources {
                for position in self.positions(former, source, operator, spec)? {
                    if resumed.get(&position.split).is_none_or(|(known, _)| known.offset <= position.offset) {
                        resumed.insert(position.split.clone(), (position, former));
                    }
                }
            }
            for former in &input.output.former_sources {
                if resumed.values().any(|(_, chosen)| std::ptr::eq(*chosen, former)) {
                    self.check_other_consumers(former, operator, spec, recipe)?;
                }
            }
            if !resumed.is_empty() {
                let splits = resumed.into_values().map(|(position, _)| position).collect();
                recipe.resumed.push(SourcePositions { uid: source.uid.clone(), splits });
            }
        }
        Ok(())
    }

    /// Returns the positions in `former` for the splits that a source gains, if their records must not be read again.
    fn positions(
        &self,
        former: &FormerSource,
        source: &SourceRecord,
        operator: &Operator,
        spec: &SourceSpec,
    ) -> Result<Vec<SplitPosition>> {
        let input = self.input;
        let running = record(&input.job.sources, &source.uid);
        let is_related = former.table.relation(&input.identities.of(&spec.connector)) != TableRelation::Different;
        let mut consumers = reached(input.graph, operator, |other| self.joins_new_rows_only(other));
        consumers.retain(|consumer| self.reflects(former, consumer));
        if rollback::continues_capture(input, operator) {
            return Ok(if is_related { source.splits.clone() } else { Vec::new() });
        }
        if copies::is_copyable(spec) {
            let is_upsert = |consumer: &Operator| matches!(&consumer.spec, OperatorSpec::Sink(sink) if sink.connector.takes() == Takes::AllButUpdateBefore);
            return match consumers.into_iter().find(|consumer| !is_upsert(consumer)) {
                Some(consumer) if is_related && running.is_none() => Err(obstacle(format!(
                    "table {} would be copied again, so {} would repeat the rows of an earlier version",
                    spec.table, consumer.name
                ))),
                _ => Ok(Vec::new()),
            };
        }
        if consumers.is_empty() {
            return Ok(Vec::new());
        }
        // Positions cannot be continued by a listing split, nor from one, whose files are in the source's state.
        let is_listed = source.has_listing_split() || former.splits.iter().any(SplitPosition::is_listing);
        if is_listed {
            let overlaps = |left| source.splits.iter().any(|start| listings::may_share_files(left, start));
            let has_read = former.splits.iter().any(|left| left.offset > 0 && (is_related || overlaps(left)));
            if has_read && running.is_none() {
                return Err(obstacle(format!(
                    "table {} would be read again, so {} would repeat the rows of an earlier version",
                    spec.table, consumers[0].name
                )));
            }
            return Ok(Vec::new());
        }
        let known: BTreeMap<_, _> = former.splits.iter().map(|split| (&split.split, split)).collect();
        let extents = input.extents.get(&source.uid);
        let position = |start: &SplitPosition| {
            let left = *known.get(&start.split)?;
            let extent = extents.and_then(|extents| extents.get(&start.split));
            let is_same_split = (is_related || is_same(left, start))
                && !left.context.is_other_log(&start.context)
                && extent.is_none_or(|extent| extent.end >= left.offset);
            let is_added = running.is_none_or(|running| !running.has(&start.split));
            // The old watermark of the split could hold back the job's event time.
            (is_same_split && is_added && (left.finished || left.offset > start.offset))
                .then(|| SplitPosition { watermark_ms: start.watermark_ms, ..left.clone().until(start.end) })
        };
        Ok(source.splits.iter().filter_map(position).collect())
    }

    /// Rejects the operators that need the skipped records, or reports them as partial.
    fn check_other_consumers(
        &self,
        former: &FormerSource,
        source: &Operator,
        spec: &SourceSpec,
        recipe: &mut UpdateRecipe,
    ) -> Result<()> {
        let input = self.input;
        let table = &spec.table;
        for consumer in reached(input.graph, source, is_stateful) {
            if self.reflects(former, consumer) {
                continue;
            }
            let could_retract = is_stateful(consumer) && !input.graph.changelog(source.id).is_inserts();
            if !input.accepts_partial() || could_retract {
                return Err(obstacle(format!(
                    "{} needs the past records of table {table}, which other results have from an earlier version",
                    consumer.name
                )));
            }
            recipe.output.partial.push(PartialResult {
                uid: uid(consumer).to_owned(),
                detail: format!("it lacks the records of table {table} that an earlier version has read"),
                update: input.number,
                since: None,
                has_known_keys: false,
            });
        }
        Ok(())
    }

    /// Returns the former sources of the new version.
    pub(super) fn after_switch(&self, new: &JobVersion) -> Vec<FormerSource> {
        let input = self.input;
        let mut all = input.output.former_sources.clone();
        for removed in input.job.sources.iter().filter_map(|source| self.removed(source, new)) {
            let names: BTreeSet<_> = removed.splits.iter().map(|split| &split.split).collect();
            // A consumer needs only the newest positions.
            for earlier in all.iter_mut().filter(|earlier| earlier.table == removed.table) {
                if earlier.splits.iter().all(|split| names.contains(&split.split)) {
                    earlier.consumers.retain(|consumer| !removed.consumers.contains(consumer));
                }
            }
            all.push(removed);
        }
        for former in &mut all {
            let kept = input.graph.operators.iter().filter(|operator| self.reflects(former, operator));
            // A table keeps its rows when its statement is removed.
            let is_removed_sink = |consumer: &&String| {
                find(input.graph, consumer).is_none() && !find(&input.job.graph, consumer).is_some_and(is_stateful)
            };
            let removed_sinks = former.consumers.iter().filter(is_removed_sink).cloned();
            let consumers = kept.map(|operator| uid(operator).to_owned()).chain(removed_sinks).collect();
            former.consumers = consumers;
        }
        all.retain(|former| !former.consumers.is_empty());
        all
    }

    /// Describes the splits of an old source that the new version does not read.
    fn removed(&self, source: &SourceRecord, new: &JobVersion) -> Option<FormerSource> {
        let input = self.input;
        let graph = &input.job.graph;
        let operator = find(graph, &source.uid)?;
        let successor = record(&new.sources, &source.uid);
        let newest = |split: &SplitPosition| {
            let history = input.histories.get(&source.uid);
            history.and_then(|history| history.positions.get(&split.split)).unwrap_or(split).clone()
        };
        let is_removed = |split: &&SplitPosition| successor.is_none_or(|successor| !successor.has(&split.split));
        let splits: Vec<_> = source.splits.iter().filter(is_removed).map(newest).collect();
        let table = input.identities.of(&scan(operator)?.connector);
        if splits.is_empty() || table.0.is_empty() {
            return None;
        }
        // A sink of updating results reflects only the state before it.
        let mut consumers = reached(graph, operator, |_| false);
        consumers.retain(|consumer| is_stateful(consumer) || graph.changelog(consumer.id).is_inserts());
        consumers.extend(reached(graph, operator, is_stateful));
        let consumers = consumers.into_iter().map(|consumer| uid(consumer).to_owned()).collect();
        Some(FormerSource { table, splits, consumers, reader: Some(source.uid.clone()) })
    }

    /// Returns whether a new operator reflects the records of a former source after the switch.
    fn reflects(&self, former: &FormerSource, operator: &Operator) -> bool {
        let Some(compared) = self.input.comparison.operator(uid(operator)) else { return false };
        match &operator.spec {
            OperatorSpec::Sink(sink) => {
                let effect = self.sinks.effect(operator.id);
                let has_returned = compared.from.is_none() && self.input.is_former_sink(&sink.connector);
                matches!(effect, SinkEffect::Kept | SinkEffect::Continued | SinkEffect::Resumed | SinkEffect::Partial)
                    && (has_returned || former.consumers.contains(&compared.uid))
            }
            _ => {
                !self.next.rebuilt.contains(&operator.id)
                    && compared.from.as_ref().is_some_and(|from| former.consumers.contains(from))
            }
        }
    }

    /// Returns whether an operator is an empty join that receives only the new rows of a table. It cannot repeat a result,
    /// and it needs all rows of its other input.
    fn joins_new_rows_only(&self, operator: &Operator) -> bool {
        let input = self.input;
        let is_running = |feeder: &&Operator| record(&input.job.sources, uid(feeder)).is_some();
        matches!(operator.spec, OperatorSpec::Join(_))
            && !self.next.rebuilt.contains(&operator.id)
            && input.comparison.operator(uid(operator)).is_some_and(|compared| compared.from.is_none())
            && upstream(input.graph, operator.id, |_| false).iter().any(is_running)
    }
}

/// Returns the stateful operators and the storing sinks that a source reaches without passing one for which `stops` is true.
fn reached<'g>(graph: &'g JobGraph, source: &Operator, stops: impl Fn(&Operator) -> bool) -> Vec<&'g Operator> {
    let stores = |operator: &Operator| match &operator.spec {
        OperatorSpec::Sink(sink) => sink.connector.kind.descriptor().storage == SinkStorage::Stored,
        _ => is_stateful(operator),
    };
    let mut found = graph.downstream(source.id);
    found.retain(|operator| {
        stores(operator) && upstream(graph, operator.id, &stops).iter().any(|feeder| feeder.id == source.id)
    });
    found
}
