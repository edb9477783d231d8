//! Adapts the plan to captured tables whose database does not log old rows, or does not check their key at once.
//!
//! Each choice is an option of the request, so that every further plan of the script has it, and the job's history shows it.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_control::{of, reusing_connections};
use weir_sql::{KEYLESS_TABLES, UPSERT_TABLES};
use weir_store_client::StoreClient;
use weir_types::graph::{JobGraph, OperatorSpec};

/// Adds such tables of `graph` to a request's `options`, and returns a warning for each. The script must then be planned
/// again.
pub(super) async fn choose(
    store: &StoreClient,
    graph: &JobGraph,
    sql: &str,
    options: &mut BTreeMap<String, String>,
) -> Vec<String> {
    let mut upserts = BTreeSet::new();
    let mut keyless = BTreeSet::new();
    let examine = async {
        for operator in &graph.operators {
            let OperatorSpec::Source(scan) = &operator.spec else { continue };
            let Some(connector) = of(store, scan.connector.kind).splits else { continue };
            if connector.needs_upserts(scan).await {
                upserts.insert(scan.table.as_str());
            } else if connector.has_deferrable_key(scan).await {
                keyless.insert(scan.table.as_str());
            }
        }
    };
    reusing_connections(examine).await;
    for (key, tables) in [(UPSERT_TABLES, &upserts), (KEYLESS_TABLES, &keyless)] {
        if !tables.is_empty() {
            let chosen = options.remove(key).or_else(|| weir_sql::assigned_settings(sql).remove(key));
            let all: BTreeSet<&str> =
                chosen.iter().flat_map(|chosen| chosen.split(';')).chain(tables.iter().copied()).collect();
            options.insert(key.to_owned(), Vec::from_iter(all).join(";"));
        }
    }
    let of_upserts = upserts.into_iter().map(|table| {
        format!(
            "the database does not log the old rows of table {table}, so the job keeps all of its rows in state; REPLICA IDENTITY FULL avoids this"
        )
    });
    let of_keyless = keyless.into_iter().map(|table| {
        format!("the primary key of table {table} is deferrable, so the job ignores it and may keep more state")
    });
    of_upserts.chain(of_keyless).collect()
}
