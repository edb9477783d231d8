//! Keeps PostgreSQL's data directory in a fixture, because a dump has neither replication slots nor the WAL.

use weir_testkit::database::DatabaseServer;

use super::{Place, run};

/// Removes the template databases and the WAL of a new server, which would be most of the archive.
pub(crate) fn shrink(server: &DatabaseServer) {
    server.sql(
        "ALTER SYSTEM SET wal_recycle = off; SELECT pg_reload_conf(); UPDATE pg_database SET datistemplate = false;
         DROP DATABASE template0; DROP DATABASE template1; SELECT pg_switch_wal(); CHECKPOINT",
    );
}

/// Kills the server, and copies its data to the place.
pub(crate) fn save(server: &DatabaseServer, place: &Place) {
    server.kill();
    run(place.shell(r#"cp -Rp "$DATA" postgres; rm postgres/postmaster.*"#).env("DATA", server.data_directory()));
}

/// Restarts the server with the data of an unpacked fixture.
pub(crate) fn restore(server: &DatabaseServer, place: &Place) {
    server.kill();
    run(place.shell(r#"rm -r "$DATA"; mv postgres "$DATA""#).env("DATA", server.data_directory()));
    server.restart();
}
