//! Finds, records and unpacks fixtures, and runs their servers.

mod cluster;
mod place;
pub(super) mod postgres;

use std::path::{Path, PathBuf};
use std::process::Command;

use tokio::net::TcpListener;
use weir_integration_tests::proxy::Proxy;
use weir_testkit::database::DatabaseServer;

pub(super) use cluster::LocalCluster;
pub(super) use place::Place;

/// Returns the archives of all releases.
pub(super) fn fixtures(kind: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(fixture_directory(kind)).expect("fixtures").map(|file| file.expect("a file").path());
    let archives = sorted(files.filter(|path| path.extension().is_some_and(|end| end == "gz")));
    assert!(!archives.is_empty());
    archives
}

/// Returns the archive to record, if any.
pub(super) fn new_fixture(kind: &str) -> Option<PathBuf> {
    let version = std::env::var("WEIR_RELEASE").ok()?;
    std::fs::create_dir_all(fixture_directory(kind)).expect("a directory");
    Some(fixture_directory(kind).join(format!("{version}.tar.gz")))
}

/// Returns the release that an archive belongs to.
pub(super) fn version_of(archive: &Path) -> &str {
    archive.file_name().and_then(|name| name.to_str()?.strip_suffix(".tar.gz")).expect("a version")
}

fn fixture_directory(kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/released").join(kind)
}

/// Returns the root directory of the project.
pub(super) fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace")
}

/// Makes a server reachable at the port that stored jobs name. Each such port belongs to one [`Place`], which the caller
/// must hold, and is below the ports that other tests choose.
pub(super) async fn forward(port: u16, server: &DatabaseServer) -> Proxy {
    let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port of the fixtures");
    Proxy::between(listener, format!("127.0.0.1:{}", server.port()))
}

/// Runs a command, asserts that it succeeds, and returns its output.
#[track_caller]
pub(super) fn run(command: &mut Command) -> String {
    let output = command.output().expect("a program");
    let stdout = String::from_utf8(output.stdout).expect("UTF-8");
    assert!(output.status.success(), "{command:?}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout
}

pub(super) fn sorted<T: Ord>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut values = Vec::from_iter(values);
    values.sort();
    values
}
