//! The options `table.exec.mini-batch.*`.

use weir_types::graph::MiniBatching;
use weir_types::units;

use super::{Settings, TextKey};

const ENABLED: &str = "table.exec.mini-batch.enabled";
const LATENCY: &str = "table.exec.mini-batch.allow-latency";
const SIZE: &str = "table.exec.mini-batch.size";

/// The values of the options, as far as they are set and valid.
#[derive(Clone, Debug, Default)]
pub(super) struct MiniBatchSettings {
    is_enabled: Option<bool>,
    latency_ms: Option<u64>,
    rows: Option<usize>,
}

pub(super) const TEXTS: &[TextKey] = &[
    (ENABLED, "'true' or 'false'", |settings, value| {
        settings.mini_batch.is_enabled = tolerated(settings, ENABLED, value.to_lowercase().parse().ok());
        Some(())
    }),
    (LATENCY, "a duration such as '2 s'", |settings, value| {
        settings.mini_batch.latency_ms = tolerated(settings, LATENCY, units::option_duration_ms(value).ok());
        Some(())
    }),
    (SIZE, "a number of rows", |settings, value| {
        // Flink's default is -1.
        let rows = tolerated(settings, SIZE, value.parse::<i64>().ok());
        settings.mini_batch.rows = rows.and_then(|rows| usize::try_from(rows).ok()).filter(|rows| *rows > 0);
        Some(())
    }),
];

/// Warns about an invalid value. Earlier releases ignored these options, so a script with such a value must still run.
fn tolerated<T>(settings: &mut Settings, key: &str, value: Option<T>) -> Option<T> {
    if value.is_none() {
        settings.warnings.push(format!("option '{key}' has an invalid value and is ignored"));
    }
    value
}

impl MiniBatchSettings {
    pub(super) fn batching(&self) -> MiniBatching {
        match (self.is_enabled, self.latency_ms) {
            (Some(false), _) => MiniBatching::Disabled,
            (Some(true), Some(latency_ms @ 1..)) => {
                MiniBatching::Fixed { latency_ms, rows: self.rows.unwrap_or(usize::MAX) }
            }
            _ => MiniBatching::Automatic,
        }
    }
}
