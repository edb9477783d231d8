//! Loads a filesystem table for a lookup join, either once or periodically.

use std::time::Duration;

use tokio::time::Instant;
use weir_connector_control::filesystem::listing::TableFiles;
use weir_connector_kinds::filesystem::{LOOKUP_RELOAD_INTERVAL, files as splits};
use weir_dataflow::lookup::{Change, LookupContext};
use weir_net::outbound::Retry;
use weir_types::{Code, Error, Result};

use crate::lookup::{Sender, load};

/// Loads the table's files, and reloads them at the configured interval.
pub(super) async fn files(context: &LookupContext, sender: &Sender) -> Result<()> {
    let spec = &context.spec.table.connector;
    let interval_ms = spec.duration_ms(LOOKUP_RELOAD_INTERVAL, 0)?;
    let mut read = false;
    let mut retry = Retry::default();
    loop {
        let begun = Instant::now();
        let table = &context.spec.table.table;
        let connector = spec.clone();
        let listed = tokio::task::spawn_blocking(move || TableFiles::of(&connector)?.list(u64::MAX)).await;
        let loaded = match listed.unwrap_or_else(|_| Err(Error::internal("a file operation was interrupted"))) {
            Ok(found) => load(context, splits(found.into_iter().map(|file| file.name)), sender).await,
            // The directory may not be mounted yet.
            Err(error) if error.code == Code::NotFound => Err(Error { code: Code::Io, ..error }),
            Err(error) => Err(error),
        };
        let wait = match loaded {
            Ok(rows) => {
                if sender.send(Ok(Change::Read(Box::new(rows)))).await.is_err() {
                    return Ok(());
                }
                context.warnings.clear(table);
                read = true;
                retry.reset();
                Duration::from_millis(interval_ms)
            }
            // If a reload fails, keep serving the previous rows.
            Err(error) if read => {
                let pause = retry.next_delay();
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
