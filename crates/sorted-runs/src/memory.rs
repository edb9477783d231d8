//! Divides a memory limit among the indexes and filters of several runs.
//!
//! Each step halves the structure whose loss adds the fewest reads per byte, so small runs keep their filters longest (Dayan,
//! Athanassoulis and Idreos, "Monkey: Optimal Navigable Key-Value Store", 2017).

use std::sync::Arc;

use crate::run::Run;

/// The number of bytes that cost as much as one further read.
const READ_COST_BYTES: f64 = 4096.0;

#[derive(Clone, Copy, Debug)]
enum Structure {
    Filter,
    Index,
}

/// Shrinks the filters and indexes of runs that are searched together, until they fit in `bytes_max` or cannot shrink further.
/// Open cursors keep the former structures.
pub fn shrink<'a>(runs: impl IntoIterator<Item = &'a mut Arc<Run>>, bytes_max: usize) {
    let mut runs = Vec::from_iter(runs);
    let keys = runs.iter().map(|run| run.filter.key_count).sum::<usize>().max(1) as f64;
    while runs.iter().map(|run| run.memory_bytes()).sum::<usize>() > bytes_max {
        let options = runs.iter().enumerate().flat_map(|(position, run)| {
            let share = run.filter.key_count as f64 / keys;
            prices(run, share).map(move |(structure, price)| (position, structure, price))
        });
        let Some((position, structure, _)) = options.min_by(|one, other| one.2.total_cmp(&other.2)) else { return };
        let run = Arc::make_mut(runs[position]);
        match structure {
            Structure::Filter => run.filter.halve(),
            Structure::Index => run.index = run.index.joined(2),
        }
    }
}

/// Returns the structures that can be halved, each with the further reads per lookup and saved byte. `share` is the fraction of
/// lookups whose key is in this run.
fn prices(run: &Run, share: f64) -> impl Iterator<Item = (Structure, f64)> {
    let Run { filter, index, .. } = run;
    let span_reads = run.size_bytes as f64 / index.span_count().max(1) as f64 / READ_COST_BYTES;
    let mistakes = filter.false_positives_at(filter.halved_bytes()) - filter.false_positives();
    let index_bytes = if index.span_count() > 1 { index.size_bytes() / 2 } else { 0 };
    let options = [
        (Structure::Filter, mistakes * (1.0 + span_reads), filter.size_bytes() - filter.halved_bytes()),
        (Structure::Index, (share + filter.false_positives()) * span_reads, index_bytes),
    ];
    options
        .into_iter()
        .filter(|(.., bytes)| *bytes > 0)
        .map(|(structure, reads, bytes)| (structure, reads / bytes as f64))
}
