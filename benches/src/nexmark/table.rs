//! Formats Nexmark results as a table.

use weir_benches::measure::median;

use crate::flink::Figures;
use crate::run::Measured;

/// The table's header, in Markdown.
pub(crate) fn header(with_flink: bool) -> String {
    let (names, lines) = if with_flink { (" of Flink's | of its memory |", " ---: | ---: |") } else { ("", "") };
    format!(
        "| query | events | s | events/s | TM CPU s | events per TM CPU s | start s | rows out | peak MiB: TMs, JM, store |{names}\n\
         | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | --- |{lines}"
    )
}

/// The median of the events that a TaskManager processes in a second of its CPU time.
pub(crate) fn events_per_cpu_second(runs: &[Measured]) -> f64 {
    median(runs.iter().map(|run| run.events as f64 / run.task_manager_cpu_seconds).collect())
}

/// Returns the geometric mean of `ratios`.
pub(crate) fn geometric_mean(ratios: &[f64]) -> f64 {
    (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp()
}

/// Medians of several runs of a query; ratios to earlier runs, and to Flink's, if there are any.
pub(crate) fn row(runs: &[Measured], earlier: &[Measured], flink: Option<&Figures>) -> String {
    let of = |runs: &[Measured], figure: fn(&Measured) -> f64| median(runs.iter().map(figure).collect());
    let shown = |figure: fn(&Measured) -> f64, digits: usize| {
        let now = of(runs, figure);
        let ratio = now / of(earlier, figure);
        if ratio.is_nan() { format!("{now:.digits$}") } else { format!("{now:.digits$} ({ratio:.2}×)") }
    };
    let Some(first) = runs.first() else { return String::new() };
    let peak: fn(&Measured) -> f64 = |run| run.task_manager_peak_mib.iter().sum();
    let of_flinks = flink.map(|flink| {
        let rate = events_per_cpu_second(runs) / flink.events_per_cpu_second;
        let memory = of(runs, peak) / flink.peak_mib;
        format!(" {rate:.1}× | {memory:.3}× |")
    });
    format!(
        "| {}{} | {} | {} | {} | {} | {} | {} | {} | {}, {:.0}, {:.0} |{}",
        first.query,
        if first.push_down { "" } else { " (no push-down)" },
        first.events,
        shown(|run| run.seconds, 2),
        shown(|run| run.events as f64 / run.seconds, 0),
        shown(|run| run.task_manager_cpu_seconds, 2),
        shown(|run| run.events as f64 / run.task_manager_cpu_seconds, 0),
        shown(|run| run.start_seconds, 3),
        first.rows_out,
        shown(peak, 0),
        of(runs, |run| run.jobmanager_peak_mib),
        of(runs, |run| run.store_peak_mib),
        of_flinks.unwrap_or_default()
    )
}
