//! Exports metrics in the Prometheus text format: everything recorded through the `metrics` crate, plus the process's
//! memory and CPU time.
//!
//! Names start with `weir_` and end with their unit. `docs/operations/metrics.md` lists them. The recorder is
//! process-wide, by the design of the `metrics` crate.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use weir_types::{Error, Result};

/// Histogram buckets from 100 µs to 100 s, for the latencies of calls, fsyncs and checkpoints.
const SECONDS_BUCKETS: [f64; 13] = [0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0];

/// The kernel's ABI counts CPU time in /proc in hundredths of a second on every architecture that Weir runs on.
const TICKS_PER_SECOND: f64 = 100.0;

static RECORDER: OnceLock<std::result::Result<PrometheusHandle, String>> = OnceLock::new();

static TRANSIENT: Mutex<Vec<TransientGauge>> = Mutex::new(Vec::new());

static COLLECTOR: Mutex<Option<Arc<dyn Collector>>> = Mutex::new(None);

/// A source of many series, which are formatted only when the process is scraped.
pub trait Collector: Send + Sync {
    /// Appends complete metric families in the Prometheus text format.
    fn render(&self, text: &mut String);
}

/// Replaces or removes the collector of the process.
pub fn set_collector(collector: Option<Arc<dyn Collector>>) {
    *COLLECTOR.lock().unwrap_or_else(PoisonError::into_inner) = collector;
}

/// A gauge for a short-lived entity, such as a job. The `metrics` crate would keep its series until the process exits.
#[derive(Clone, Debug)]
pub struct TransientGauge {
    /// The name of the metric.
    pub name: &'static str,
    /// Names and values of its labels. The values are ids or codes, which need no escaping.
    pub labels: Vec<(&'static str, String)>,
    /// Its value.
    pub value: f64,
}

/// Replaces all transient gauges of the process.
pub fn set_transient_gauges(mut gauges: Vec<TransientGauge>) {
    gauges.sort_by_key(|gauge| gauge.name);
    *TRANSIENT.lock().unwrap_or_else(PoisonError::into_inner) = gauges;
}

fn render_transient(text: &mut String) {
    let gauges = TRANSIENT.lock().unwrap_or_else(PoisonError::into_inner);
    for series in gauges.chunk_by(|left, right| left.name == right.name) {
        let _infallible = writeln!(text, "# TYPE {} gauge", series[0].name);
        for TransientGauge { name, labels, value } in series {
            let labels: Vec<_> = labels.iter().map(|(label, value)| format!("{label}=\"{value}\"")).collect();
            let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
            let _infallible = writeln!(text, "{name}{labels} {value}");
        }
        text.push('\n');
    }
}

/// A handle to all metrics recorded in this process.
#[derive(Clone, Debug)]
pub struct Metrics(PrometheusHandle);

impl Metrics {
    /// Installs the process-wide recorder. Later calls return the same metrics.
    ///
    /// # Errors
    /// `INTERNAL` if another recorder is already installed.
    pub fn install() -> Result<Self> {
        let installed = RECORDER.get_or_init(|| {
            PrometheusBuilder::new()
                .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS_BUCKETS)
                .and_then(PrometheusBuilder::install_recorder)
                .map_err(|error| error.to_string())
        });
        match installed {
            Ok(handle) => Ok(Self(handle.clone())),
            Err(detail) => Err(Error::internal("could not start recording metrics").with_detail(detail)),
        }
    }

    /// Renders the response to a scrape.
    pub fn render(&self) -> String {
        let mut text = self.0.render();
        render_transient(&mut text);
        let collector = COLLECTOR.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(collector) = collector {
            collector.render(&mut text);
        }
        if let Some(usage) = ProcessUsage::read(std::process::id()) {
            let ProcessUsage { resident_bytes, peak_resident_bytes, cpu_seconds } = usage;
            for (name, kind, value) in [
                ("process_cpu_seconds_total", "counter", cpu_seconds),
                ("process_resident_memory_bytes", "gauge", resident_bytes as f64),
                ("process_resident_memory_peak_bytes", "gauge", peak_resident_bytes as f64),
            ] {
                let _infallible = write!(text, "# TYPE {name} {kind}\n{name} {value}\n\n");
            }
        }
        text
    }

    /// Folds recorded histogram samples into their buckets; call it every few seconds so that they do not pile up.
    pub fn upkeep(&self) {
        self.0.run_upkeep();
    }
}

/// A process's resource usage, as reported by the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// The current resident memory.
    pub resident_bytes: u64,
    /// The peak resident memory.
    pub peak_resident_bytes: u64,
    /// User and system time of all threads.
    pub cpu_seconds: f64,
}

impl ProcessUsage {
    /// Reads the usage of process `pid`. Returns `None` if it has exited.
    pub fn read(pid: u32) -> Option<Self> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let kib = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        // The parenthesized command name can contain any character, so count fields from its end. utime and stime are
        // fields 14 and 15 of proc_pid_stat(5), which are 11 and 12 after the state.
        let (_, fields) = stat.rsplit_once(')')?;
        let ticks: u64 = fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
        Some(Self {
            resident_bytes: kib("VmRSS:")? << 10,
            peak_resident_bytes: kib("VmHWM:")? << 10,
            cpu_seconds: ticks as f64 / TICKS_PER_SECOND,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_metrics_and_the_process_itself_are_rendered() {
        Metrics::install().unwrap();
        metrics::counter!("weir_test_rows_total", "job" => "a").increment(3);
        metrics::histogram!("weir_test_fsync_seconds").record(0.002);
        let text = Metrics::install().unwrap().render();
        assert!(text.contains("weir_test_rows_total{job=\"a\"} 3\n"), "{text}");
        assert!(text.contains("weir_test_fsync_seconds_bucket{le=\"0.003\"} 1\n"), "{text}");
        assert!(text.contains("# TYPE process_resident_memory_bytes gauge\n"), "{text}");
    }

    #[test]
    fn transient_gauges_are_rendered_until_they_are_replaced() {
        let gauge = |name, job: &str| TransientGauge { name, labels: vec![("job_id", job.to_owned())], value: 1.5 };
        let metrics = Metrics::install().unwrap();
        set_transient_gauges(vec![
            gauge("weir_test_age", "a"),
            gauge("weir_test_other", "a"),
            gauge("weir_test_age", "b"),
        ]);
        let family = "# TYPE weir_test_age gauge\nweir_test_age{job_id=\"a\"} 1.5\nweir_test_age{job_id=\"b\"} 1.5\n\n";
        assert!(metrics.render().contains(family), "{}", metrics.render());
        set_transient_gauges(Vec::new());
        assert!(!metrics.render().contains("weir_test_age"));
    }

    #[test]
    fn usage_counts_this_process_and_knows_when_another_is_gone() {
        let usage = ProcessUsage::read(std::process::id()).unwrap();
        assert!(usage.resident_bytes > 1 << 20 && usage.peak_resident_bytes >= usage.resident_bytes / 2);
        assert_eq!(ProcessUsage::read(u32::MAX), None);
    }
}
