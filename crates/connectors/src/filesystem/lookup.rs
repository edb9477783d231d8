//! Loads a filesystem table for a lookup join, either once or periodically.

use std::time::Duration;

use tokio::time::Instant;
use tracing::info;
use weir_connector_control::bounds::Bounds;
use weir_connector_control::filesystem::listing::visible_files_within;
use weir_connector_kinds::filesystem::{LOOKUP_RELOAD_INTERVAL, files as splits, path};
use weir_dataflow::lookup::{Change, LookupContext};
use weir_types::backoff::Backoff;
use weir_types::splits::SPLITS_MAX;
use weir_types::{Error, Result};

use crate::lookup::{Sender, load};

/// Loads the table's files, and reloads them at the configured interval.
pub(super) async fn files(context: &LookupContext, sender: &Sender) -> Result<()> {
    let spec = &context.spec.table.connector;
    let interval_ms = spec.duration_ms(LOOKUP_RELOAD_INTERVAL, 0)?;
    let root = path(spec)?.to_owned();
    let mut read = false;
    let mut backoff = Backoff::default();
    loop {
        let begun = Instant::now();
        let table = &context.spec.table.table;
        let loaded = match visible_files_within(&Bounds::of(spec), root.as_ref(), SPLITS_MAX) {
            Ok(found) => load(context, splits(found)).await,
            Err(error) => {
                Err(error.downcast().unwrap_or_else(|error| Error::io(format!("cannot read {root}"), &error)))
            }
        };
        let wait = match loaded {
            Ok(index) => {
                info!(%table, rows = index.len(), bytes = index.bytes(), "lookup table read");
                if sender.send(Ok(Change::Read(Box::new(index)))).await.is_err() {
                    return Ok(());
                }
                context.warnings.clear(table);
                (read, backoff) = (true, Backoff::default());
                Duration::from_millis(interval_ms)
            }
            // If a reload fails, keep serving the previous rows.
            Err(error) if read => {
                let pause = backoff.failed();
                let message = format!("lookup table {table} could not be reloaded, so its previous rows are used");
                context.warnings.raise(table, Error::unavailable(message).with_detail(error.to_string()));
                // The failed load may have been expensive, so pause for at least as long as it took.
                pause.max(begun.elapsed())
            }
            Err(error) => return Err(error),
        };
        if interval_ms == 0 {
            return Ok(());
        }
        tokio::time::sleep(wait).await;
    }
}
