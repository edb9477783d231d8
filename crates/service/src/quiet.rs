//! Reduces log noise from periodic checkpoints by logging only their start and completion.
//!
//! Savepoints and failures are logged in full, and nothing is suppressed at debug level. `weir snapshots explain` shows
//! the suppressed events.

use std::fmt::Debug;

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Filter};

use crate::events::SNAPSHOT;
use crate::job_log;

/// The prefix of checkpoint ids.
pub(crate) const CHECKPOINT: &str = "chk-";
/// The checkpoint steps that are still logged, by the process that coordinates the checkpoint.
const TOLD: [&str; 2] = ["reserving", "completed"];

/// A log filter that suppresses routine checkpoint events, and the spans that only serve the logs of jobs.
pub(crate) struct Quiet {
    /// Whether suppression is disabled.
    pub(crate) is_whole: bool,
}

impl<S: Subscriber> Filter<S> for Quiet {
    fn enabled(&self, metadata: &Metadata<'_>, _context: &Context<'_, S>) -> bool {
        !job_log::is_job_span(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if job_log::is_job_span(metadata) { Interest::never() } else { Interest::always() }
    }

    /// Without a hint, the combination with another filter would have none either, and every level would be enabled.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::TRACE)
    }

    fn event_enabled(&self, event: &Event<'_>, _context: &Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if self.is_whole || *metadata.level() != Level::INFO || metadata.fields().field(SNAPSHOT).is_none() {
            return true;
        }
        let mut said = Said::default();
        event.record(&mut said);
        !said.is_about_checkpoint || said.is_told
    }
}

#[derive(Default)]
struct Said {
    is_about_checkpoint: bool,
    is_told: bool,
}

impl Visit for Said {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            SNAPSHOT => self.is_about_checkpoint = format!("{value:?}").trim_start_matches('"').starts_with(CHECKPOINT),
            "step" => self.is_told = TOLD.contains(&format!("{value:?}").trim_matches('"')),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::{Layer, fmt};

    use super::*;

    #[derive(Clone, Default)]
    struct LogBuffer(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for LogBuffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn checkpoints_log_only_start_and_end_while_savepoints_log_every_step() {
        let written = LogBuffer::default();
        let out = written.clone();
        let layer =
            fmt::layer().with_ansi(false).with_writer(move || out.clone()).with_filter(Quiet { is_whole: false });
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            for snapshot in ["chk-1", "sp-1"] {
                tracing::info!(%snapshot, step = "reserving", "a");
                tracing::info!(%snapshot, "b");
                tracing::info!(%snapshot, step = "completed", "c");
                tracing::warn!(%snapshot, "d");
            }
            tracing::info!("e");
        });
        let text = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
        let count = |snapshot: &str| text.lines().filter(|line| line.contains(snapshot)).count();
        assert_eq!((count("chk-1"), count("sp-1"), text.lines().count()), (3, 4, 8), "{text}");
    }
}
