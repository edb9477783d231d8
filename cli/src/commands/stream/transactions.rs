//! `weir stream transactions …`: lists undecided transactions and aborts them manually.

use serde_json::json;
use weir_store_client::StoreClient;
use weir_types::Result;
use weir_types::ids::TransactionId;
use weir_types::store::{TransactionInfo, TransactionState};
use weir_types::stream::StreamName;

use crate::args::{Global, TransactionCommand};
use crate::{output, time};

/// Runs a `stream transactions` command.
///
/// # Errors
/// `NOT_FOUND` if the stream or a transaction does not exist; `FAILED_PRECONDITION` when aborting a committed
/// transaction, or a prepared one without `--force`.
pub(crate) async fn run(global: &Global, store: &StoreClient, command: TransactionCommand) -> Result<()> {
    match command {
        TransactionCommand::List { stream } => list(global, &store.transactions(&stream.parse()?).await?),
        TransactionCommand::Abort { stream, transactions, force } => {
            let stream: StreamName = stream.parse()?;
            let ids = transactions.into_iter().map(TransactionId::new).collect::<Result<Vec<_>>>()?;
            store.abort_manually(&stream, &ids, force).await?;
            if global.json {
                return output::print_json(&json!({"stream": stream, "aborted": ids}));
            }
            let lines = ids.iter().map(|id| format!("transaction {id} aborted\n"));
            output::print(&lines.collect::<String>())
        }
    }
}

fn list(global: &Global, transactions: &[TransactionInfo]) -> Result<()> {
    if global.json {
        return output::print_json(&json!(transactions));
    }
    let rows = transactions.iter().map(|info| {
        let why = match &info.state {
            TransactionState::Aborted { reason } => reason.clone(),
            _ => String::new(),
        };
        vec![
            info.spec.id.to_string(),
            info.state.to_string(),
            info.spec.producer.to_string(),
            info.spec.epoch.to_string(),
            time::moment(info.began_at_ms),
            match info.begins.0.is_empty() {
                true => "-".to_owned(),
                false => info.begins.to_string(),
            },
            why,
        ]
    });
    let header = ["transaction", "state", "producer", "epoch", "begun", "holds back from", "why"];
    output::print(&output::table(&header, &[3], rows))
}
