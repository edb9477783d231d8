//! Rejects the edits from now on whose added input has records that the kept state or an append-only sink already includes.

use weir_types::Result;
use weir_types::connector::SinkStorage;
use weir_types::graph::Operator;

use super::appends::{is_same, reads, shares_data};
use super::operators::{find, is_stateful, uid, upstream};
use super::results::is_correctable;
use super::shadow::Branch;
use super::sink_table::Sink;
use super::sources::record;
use super::{UpdateInput, obstacle};
use crate::metadata::SourceRecord;

/// Checks the tables and topics that an edit adds. An exact update rebuilds the state that such input reaches.
pub(super) fn check(input: &UpdateInput<'_>, next: &Branch) -> Result<()> {
    if !input.accepts_partial() {
        return Ok(());
    }
    let old_graph = &input.job.graph;
    for new in input.sources {
        let Some(source) = find(input.graph, &new.uid) else { continue };
        for old in input.job.sources.iter().filter(|old| reads_again(input, old, new)) {
            for consumer in keepers(input, next, source) {
                let from = input.comparison.operator(uid(consumer)).and_then(|compared| compared.from.as_ref());
                if from.and_then(|from| find(old_graph, from)).is_some_and(|before| reads(old_graph, before, old)) {
                    return Err(obstacle(format!(
                        "table {} would read the records of table {} again, so {} would include them twice; read them \
                         through one table",
                        new.table, old.table, consumer.name
                    )));
                }
            }
        }
    }
    Ok(())
}

/// Returns whether a new source, or a split that it gains, may have records that an old source has read.
fn reads_again(input: &UpdateInput<'_>, old: &SourceRecord, new: &SourceRecord) -> bool {
    let Some(running) = record(&input.job.sources, &new.uid) else { return shares_data(input, old, new) };
    let mut gained = new.splits.iter().filter(|split| !running.has(&split.split));
    gained.any(|split| old.splits.iter().any(|known| known.split == split.split && is_same(known, split)))
}

/// Returns the consumers of a source that are not rebuilt, and the sinks that append its rows directly.
fn keepers<'a>(input: &UpdateInput<'a>, next: &Branch, source: &Operator) -> Vec<&'a Operator> {
    let graph = input.graph;
    let mut found = graph.downstream(source.id);
    found.retain(|consumer| is_stateful(consumer) && !next.rebuilt.contains(&consumer.id));
    for sink in Sink::all(graph) {
        let is_direct = upstream(graph, sink.operator.id, is_stateful).iter().any(|feeder| feeder.id == source.id);
        if is_direct && sink.storage() == SinkStorage::Stored && !is_correctable(graph, sink.operator) {
            found.push(sink.operator);
        }
    }
    found
}
