//! Helpers for jobs that capture the changes of a database.

use std::fmt::Debug;

use weir_integration_tests::cluster::DEADLINE;
use weir_integration_tests::polling::Polling;
use weir_testkit::database::{DatabaseServer, PASSWORD};

/// The JobManager setting that makes it check slots and snapshots often.
pub(crate) const FREQUENT_CHECKS: &str = "snapshots.input_check_interval_ms=500";

/// Returns the options that both CDC connectors need to read a table through `port`.
pub(crate) fn source_options(server: &DatabaseServer, port: u16, table: &str) -> String {
    format!(
        "'hostname' = '127.0.0.1', 'port' = '{port}', 'username' = '{}', 'password' = '{PASSWORD}',
         'database-name' = '{}', 'table-name' = '{table}'",
        server.user(),
        server.database()
    )
}

/// Returns the options of a JDBC sink.
pub(crate) fn sink_options(server: &DatabaseServer, table: &str) -> String {
    format!(
        "'connector' = 'jdbc', 'url' = '{}', 'username' = '{}', 'password' = '{PASSWORD}', 'table-name' = '{table}'",
        server.jdbc_url(),
        server.user()
    )
}

/// Polls until `read` returns `expected`.
#[track_caller]
pub(crate) fn becomes<T: PartialEq<E> + Debug, E: Debug>(expected: E, mut read: impl FnMut() -> T) {
    let polling = Polling::with_timeout(2 * DEADLINE);
    loop {
        let found = read();
        if found == expected {
            return;
        }
        assert!(polling.retry(), "expected {expected:?}, found {found:?}");
    }
}
