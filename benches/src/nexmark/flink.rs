//! Provides Flink's results for comparison, either from runs alongside Weir's or from a Markdown table with one row per
//! query.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use weir_benches::measure::median;
use weir_benches::peer::Cost;

/// Flink's measurements for one query.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Figures {
    pub(crate) events_per_cpu_second: f64,
    pub(crate) peak_mib: f64,
}

impl Figures {
    /// Returns the medians of runs of `events` events, or `None` if there are no runs.
    pub(crate) fn of_runs(events: u64, runs: &[Cost]) -> Option<Self> {
        let of = |figure: fn(&Cost) -> f64| median(runs.iter().map(figure).collect());
        let events_per_cpu_second = events as f64 / of(|run| run.cpu_seconds);
        (!runs.is_empty()).then(|| Self { events_per_cpu_second, peak_mib: of(|run| run.peak_mib) })
    }
}

/// Reads the first table that has the columns "events per CPU-second" and "peak … memory".
pub(crate) fn read(path: &Path) -> Result<BTreeMap<String, Figures>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("could not read {}", path.display()))?;
    let figures = parse(&text);
    ensure!(!figures.is_empty(), "{} has no table of queries with events per CPU-second", path.display());
    Ok(figures)
}

fn parse(text: &str) -> BTreeMap<String, Figures> {
    let cells = |line: &str| -> Vec<String> { line.split('|').map(|cell| cell.trim().to_owned()).collect() };
    let mut lines = text.lines().map(cells).skip_while(|cells| column(cells, "events per cpu-second").is_none());
    let header = lines.next().unwrap_or_default();
    let rate = column(&header, "events per cpu-second");
    let peak = column(&header, "memory");
    let number = |cells: &[String], at: Option<usize>| cells.get(at?)?.replace(',', "").parse::<f64>().ok();
    let rows = lines.take_while(|cells| cells.len() > 1).filter_map(|cells| {
        let query = cells.get(1)?.split(' ').next()?.to_owned();
        let figures = Figures {
            events_per_cpu_second: number(&cells, rate)?,
            peak_mib: number(&cells, peak).unwrap_or(f64::NAN),
        };
        Some((query, figures))
    });
    rows.collect()
}

fn column(header: &[String], what: &str) -> Option<usize> {
    header.iter().position(|cell| cell.to_lowercase().contains(what))
}
