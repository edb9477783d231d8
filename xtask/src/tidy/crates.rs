//! Who may depend on whom: which crates a crate may link, that it uses what it declares, where wire types may appear, and which
//! modules are layers.

mod layers;

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{features, has_word};
use crate::run;

/// The crate that only enables features. It uses none of its dependencies, and no code refers to it.
const FEATURES: &str = "weir-features";

/// Which of the workspace's own crates each one may link. Lower layers first; binaries never link each other.
const MAY_LINK: [(&str, &[&str]); 48] = [
    (FEATURES, &[]),
    ("weir-time-zones", &[FEATURES]),
    ("weir-sorted-runs", &[FEATURES]),
    ("weir-types", &["weir-time-zones"]),
    ("weir-durable", &["weir-types"]),
    ("weir-connector-kinds", &["weir-types"]),
    ("weir-coordination", &["weir-types"]),
    ("weir-raft-log", &["weir-types", "weir-durable"]),
    ("weir-stored", &["weir-types"]),
    ("weir-pg-types", &["weir-types", "weir-time-zones"]),
    ("weir-pg-catalog", &["weir-pg-types"]),
    ("weir-pg-sql", &["weir-types", "weir-pg-catalog", "weir-pg-types", "weir-sql-visit"]),
    ("weir-functions", &["weir-types", "weir-stored", "weir-pg-sql", "weir-pg-types", "weir-time-zones"]),
    ("weir-net", &["weir-types"]),
    ("weir-tls-client", &["weir-types"]),
    ("weir-storage", &["weir-types", "weir-durable", "weir-net"]),
    ("weir-service", &["weir-types", "weir-net"]),
    ("weir-testkit", &["weir-types"]),
    ("weir-simulation", &[]),
    ("weir-proto", &["weir-types", "weir-net", "weir-connector-kinds", "weir-stored"]),
    ("weir-metadata-proto", &["weir-types", "weir-coordination", "weir-proto"]),
    ("weir-access", &["weir-types", "weir-net", "weir-proto", "weir-service"]),
    ("weir-workers", &["weir-types", "weir-functions", "weir-service", "weir-storage"]),
    ("weir-sql-visit", &[FEATURES]),
    (
        "weir-sql",
        &["weir-types", "weir-connector-kinds", "weir-functions", "weir-pg-sql", "weir-pg-types", "weir-sql-visit"],
    ),
    ("weir-state", &["weir-types", "weir-sorted-runs", "weir-storage", "weir-durable", "weir-functions"]),
    ("weir-migration", &["weir-types", "weir-connector-kinds", "weir-functions", "weir-sql", "weir-state"]),
    ("weir-inspect", &["weir-types", "weir-formats", "weir-functions", "weir-sql-visit", "weir-state"]),
    (
        "weir-serving",
        &[
            "weir-types",
            "weir-functions",
            "weir-net",
            "weir-sorted-runs",
            "weir-pg-catalog",
            "weir-pg-sql",
            "weir-pg-types",
            "weir-proto",
            "weir-service",
            "weir-sql",
            "weir-state",
            "weir-storage",
            "weir-store-client",
        ],
    ),
    ("weir-api-json", &["weir-types", "weir-proto", "weir-state"]),
    ("weir-operators", &["weir-types", "weir-functions", "weir-state"]),
    ("weir-dataflow", &["weir-types", "weir-functions", "weir-operators", "weir-state"]),
    ("weir-formats", &["weir-types", "weir-connector-kinds", "weir-functions", "weir-storage"]),
    ("weir-store-client", &["weir-types", "weir-net", "weir-proto"]),
    ("weir-kafka-client", &["weir-types", "weir-net", "weir-tls-client"]),
    ("weir-database-client", &["weir-types", "weir-net", "weir-connector-kinds", "weir-time-zones", "weir-tls-client"]),
    (
        "weir-stream-store",
        &["weir-types", "weir-net", "weir-access", "weir-durable", "weir-proto", "weir-service", "weir-store-client"],
    ),
    (
        "weir-iceberg",
        &[
            "weir-types",
            "weir-connector-kinds",
            "weir-database-client",
            "weir-durable",
            "weir-formats",
            "weir-net",
            "weir-sorted-runs",
            "weir-storage",
            "weir-tls-client",
        ],
    ),
    (
        "weir-connector-control",
        &[
            "weir-iceberg",
            "weir-formats",
            "weir-database-client",
            "weir-types",
            "weir-storage",
            "weir-net",
            "weir-connector-kinds",
            "weir-coordination",
            "weir-durable",
            "weir-store-client",
            "weir-kafka-client",
            "weir-tls-client",
        ],
    ),
    (
        "weir-connectors",
        &[
            "weir-iceberg",
            "weir-formats",
            "weir-database-client",
            "weir-types",
            "weir-storage",
            "weir-net",
            "weir-connector-kinds",
            "weir-connector-control",
            "weir-durable",
            "weir-functions",
            "weir-dataflow",
            "weir-store-client",
            "weir-kafka-client",
            "weir-tls-client",
        ],
    ),
    (
        "weir-jobmanager",
        &[
            "weir-types",
            "weir-storage",
            "weir-access",
            "weir-net",
            "weir-proto",
            "weir-metadata-proto",
            "weir-service",
            "weir-coordination",
            "weir-connector-kinds",
            "weir-connector-control",
            "weir-durable",
            "weir-raft-log",
            "weir-migration",
            "weir-functions",
            "weir-sql",
            "weir-state",
            "weir-store-client",
            "weir-inspect",
            "weir-serving",
            "weir-api-json",
            "weir-workers",
        ],
    ),
    (
        "weir-taskmanager",
        &[
            "weir-types",
            "weir-storage",
            "weir-net",
            "weir-proto",
            "weir-service",
            "weir-functions",
            "weir-state",
            "weir-dataflow",
            "weir-connectors",
            "weir-connector-kinds",
            "weir-workers",
        ],
    ),
    // The quickstart plans a user's script and computes it as a batch query, to verify the job's output.
    // `weir stream append` reads files with the code of the filesystem connector.
    (
        "weir-cli",
        &[
            "weir-connector-control",
            "weir-connectors",
            "weir-formats",
            "weir-storage",
            "weir-types",
            "weir-access",
            "weir-net",
            "weir-connector-kinds",
            "weir-proto",
            "weir-service",
            "weir-store-client",
            "weir-functions",
            "weir-sql",
            "weir-inspect",
            "weir-api-json",
        ],
    ),
    // The executables of the servers and the CLI.
    ("weir", &["weir-cli", "weir-jobmanager", "weir-service", "weir-stream-store", "weir-taskmanager"]),
    (
        "weir-benches",
        &[
            "weir-types",
            "weir-net",
            "weir-store-client",
            "weir-proto",
            "weir-integration-tests",
            "weir-sql-tests",
            "weir-testkit",
            "weir-kafka-client",
        ],
    ),
    (
        "weir-sql-tests",
        &[
            "weir-types",
            "weir-testkit",
            "weir-connector-kinds",
            "weir-connector-control",
            "weir-coordination",
            "weir-sql",
            "weir-state",
            "weir-dataflow",
            "weir-connectors",
        ],
    ),
    (
        "weir-integration-tests",
        &["weir-types", "weir-storage", "weir-net", "weir-proto", "weir-service", "weir-kafka-client", "weir-testkit"],
    ),
    ("xtask", &[]),
];

/// Third-party crates that only the listed workspace crates may link.
const RESERVED: [(&str, &[&str]); 2] = [("raft", &["weir-raft-log"]), ("protobuf", &["weir-raft-log"])];

/// Third-party crates that pure crates may not link. Pure crates receive time, randomness and I/O as arguments.
const IMPURE: [&str; 5] = ["tokio", "rand", "object_store", "tonic", "chrono"];
const PURE: [&str; 3] = ["weir-types", "weir-connector-kinds", "weir-coordination"];

/// The paths that may use wire types (`pb` of weir-proto): the process boundaries, where messages are sent and
/// received. All other code uses domain types. Tests are exempt, because they act as the peer.
const EDGES: [&str; 27] = [
    // Clients of a cluster.
    "benches/src/",
    "cli/src/",
    "crates/api-json/src/",
    "integration-tests/",
    // The stream store and its client.
    "crates/store-client/src/",
    "stream-store/src/server/",
    // A TaskManager's exchanges, and its session with the JobManager.
    "taskmanager/src/exchange/",
    "taskmanager/src/session.rs",
    "taskmanager/src/results.rs",
    // The JobManager's services and their request handlers.
    "jobmanager/src/http/",
    "jobmanager/src/cluster/members.rs",
    "jobmanager/src/rpc/",
    "jobmanager/src/event.rs",
    "jobmanager/src/explain/",
    "jobmanager/src/snapshots/gc/mod.rs",
    "jobmanager/src/snapshots/lost_jobs.rs",
    "jobmanager/src/access/",
    "jobmanager/src/leader/",
    "jobmanager/src/planning.rs",
    "jobmanager/src/planning/restores.rs",
    "jobmanager/src/planning/updates.rs",
    // A JobManager and its query server.
    "jobmanager/src/query_server.rs",
    "crates/serving/src/changelog.rs",
    "crates/serving/src/leader.rs",
    "crates/serving/src/leader/",
    "crates/serving/src/server.rs",
    // The simulated JobManager encodes its messages to measure their cost.
    "crates/simulation/src/cluster/cost.rs",
];

/// Dependencies that are used although no source file refers to them.
const UNNAMED: [(&str, &str); 2] = [
    // Only the code generated from `.proto` files uses these.
    ("weir-proto", "tonic-prost"),
    ("weir-stored", "prost"),
];

/// One of the repository's Rust files.
pub(super) struct Source {
    /// The path relative to the workspace root.
    pub(super) path: String,
    pub(super) text: String,
}

/// Checks every crate's manifest, and that `sources` are consistent with it.
pub(super) fn check(sources: &[Source], problems: &mut Vec<String>) -> Result<()> {
    let metadata = run::metadata()?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let directory = |package: &Value| {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        Some(manifest.parent()?.strip_prefix(run::root()).ok()?.to_str()?.to_owned())
    };
    let directories: Vec<String> =
        packages.iter().map(directory).collect::<Option<_>>().context("a package lies outside the workspace")?;
    for (package, directory) in packages.iter().zip(&directories) {
        let name = package["name"].as_str().context("a package has no name")?;
        if !std::fs::read_to_string(run::root().join(directory).join("Cargo.toml"))?
            .contains("[lints]\nworkspace = true")
        {
            problems.push(format!("{name}: its manifest does not take the workspace's lints"));
        }
        let Some((_, may_link)) = MAY_LINK.iter().find(|(known, _)| *known == name) else {
            problems.push(format!("{name}: say in xtask/src/tidy/crates.rs what it may link"));
            continue;
        };
        let is_own = |source: &&Source| owner(&source.path, &directories) == Some(directory);
        let own: Vec<&Source> = sources.iter().filter(is_own).collect();
        for dependency in package["dependencies"].as_array().context("a package has no dependencies")? {
            let linked = dependency["name"].as_str().context("a dependency has no name")?;
            let kind = dependency["kind"].as_str();
            if kind != Some("dev") {
                problems.extend(forbidden(name, may_link, linked));
            }
            let called = dependency["rename"].as_str().unwrap_or(linked);
            if !UNNAMED.contains(&(name, linked)) && name != FEATURES && linked != FEATURES {
                problems.extend(unused(name, directory, &own, called, kind));
            }
        }
    }
    problems.extend(sources.iter().filter_map(beyond_edges));
    problems.extend(layers::upward(sources));
    features::check(packages.iter().filter_map(|package| package["name"].as_str()), problems)
}

/// Returns the directory of the innermost package that contains a source file.
fn owner<'a>(path: &str, directories: &'a [String]) -> Option<&'a String> {
    directories.iter().filter(|directory| lies_in(path, directory)).max()
}

fn lies_in(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// Returns a problem if a dependency is unused in its scope: the crate's own sources, also its tests for a
/// dev-dependency, or `build.rs` for a build dependency.
fn unused(name: &str, directory: &str, own: &[&Source], called: &str, kind: Option<&str>) -> Option<String> {
    let may_use = |source: &&&Source| {
        let within = source.path.strip_prefix(directory).unwrap_or_default().trim_start_matches('/');
        match kind {
            Some("build") => within == "build.rs",
            Some("dev") => within != "build.rs",
            _ => within.starts_with("src/"),
        }
    };
    // A library name may omit the dashes of its package name, as with `md-5`.
    let crates = [called.replace('-', "_"), called.replace('-', "")];
    if own.iter().filter(may_use).any(|source| crates.iter().any(|called| names_crate(&source.text, called))) {
        return None;
    }
    Some(match (kind, own.iter().any(|source| names_crate(&source.text, &crates[0]))) {
        (None, true) => format!("{name}: only its tests use {called}: make it a dev-dependency"),
        _ => format!("{name}: does not use {called}, which its manifest declares"),
    })
}

/// Returns whether code refers to a crate, as in `use tokio;` or `tokio::spawn`. A variable or a word in a comment does
/// not count.
fn names_crate(text: &str, called: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(called).any(|(start, _)| {
        let before = &text[..start];
        let after = &text[start + called.len()..];
        let is_item = before.ends_with("use ") || before.ends_with("extern crate ");
        !before.ends_with(is_part) && (after.starts_with("::") || is_item && !after.starts_with(is_part))
    })
}

/// Returns a problem if a source file outside [`EDGES`] uses wire types.
fn beyond_edges(Source { path, text }: &Source) -> Option<String> {
    let is_test = path.split('/').any(|part| part == "tests" || part == "tests.rs");
    if is_test || path.starts_with("proto/") || EDGES.iter().any(|edge| path.starts_with(edge)) {
        return None;
    }
    // Match `pb` both in a path and in an import list.
    let named = text.match_indices(concat!("weir_", "proto::")).map(|(start, _)| &text[start..]);
    let wire = named.filter_map(|rest| rest.split([';', '(']).next()).any(|path| has_word(path, "pb"));
    wire.then(|| format!("{path}: uses wire types, which stay at the edges: convert them there"))
}

fn forbidden(name: &str, may_link: &[&str], linked: &str) -> Option<String> {
    if linked.starts_with("weir-") && !may_link.contains(&linked) {
        return Some(format!("{name}: may not depend on {linked}"));
    }
    if RESERVED.iter().any(|(reserved, users)| *reserved == linked && !users.contains(&name)) {
        return Some(format!("{name}: may not depend on {linked}, which others hide"));
    }
    if PURE.contains(&name) && IMPURE.contains(&linked) {
        return Some(format!("{name}: is pure and may not depend on {linked}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crates_link_downwards_only() {
        assert_eq!(forbidden("weir-dataflow", &["weir-state"], "weir-state"), None);
        assert!(forbidden("weir-state", &["weir-types"], "weir-dataflow").is_some());
        assert!(forbidden("weir-jobmanager", &[], "raft").is_some());
        assert!(forbidden("weir-coordination", &[], "tokio").is_some());
        assert_eq!(forbidden("weir-raft-log", &[], "raft"), None);
    }

    fn file(path: &str, text: &str) -> Source {
        Source { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_dependency_that_no_code_names_is_found() {
        let own = [
            file("a/src/lib.rs", "//! Prints no tokio.\nuse ::serde::Serialize;\nlet bytes = md5::compute(regex);\n"),
            file("a/src/main.rs", "use anyhow;\n"),
            file("a/tests/all.rs", "use tempfile::tempdir;\nuse prost_types::Any;\n"),
            file("a/build.rs", "protox::compile();\n"),
        ];
        let own: Vec<&Source> = own.iter().collect();
        let problem = |called: &str, kind| unused("weir-a", "a", &own, called, kind);
        for (called, kind) in
            [("serde", None), ("md-5", None), ("anyhow", None), ("tempfile", Some("dev")), ("protox", Some("build"))]
        {
            assert_eq!(problem(called, kind), None, "{called}");
        }
        for (called, kind) in [
            ("tokio", None),
            ("bytes", None),
            ("regex", None),
            ("prost", Some("dev")),
            ("protox", Some("dev")),
            ("serde", Some("build")),
        ] {
            assert!(problem(called, kind).is_some_and(|problem| problem.contains("does not use")), "{called}");
        }
        assert!(problem("tempfile", None).is_some_and(|problem| problem.contains("dev-dependency")));
    }

    #[test]
    fn a_source_belongs_to_the_package_that_compiles_it() {
        let sources = [file("a/kinds/src/lib.rs", ""), file("a/src/files/mod.rs", "")];
        let directories = ["a".to_owned(), "a/kinds".to_owned()];
        let owners = sources.each_ref().map(|source| owner(&source.path, &directories).unwrap().as_str());
        assert_eq!(owners, ["a/kinds", "a"]);
    }

    #[test]
    fn wire_types_are_reported_only_outside_process_boundaries() {
        let texts = [
            concat!("use weir_", "proto::pb::client::v1 as pb;"),
            concat!("use weir_", "proto::{from_status, pb::common::v1 as common};"),
            concat!("weir_", "proto::pb::graph::v1::JobGraph::from(graph)"),
        ];
        for text in texts {
            assert!(beyond_edges(&file("crates/dataflow/src/gate.rs", text)).is_some(), "{text}");
            assert_eq!(beyond_edges(&file("jobmanager/src/rpc/client.rs", text)), None);
            assert_eq!(beyond_edges(&file("crates/functions/tests/stored.rs", text)), None);
        }
        let converted = concat!("weir_", "proto::to_status(&error); pb::Job::default()");
        assert_eq!(beyond_edges(&file("jobmanager/src/cluster/metadata.rs", converted)), None);
    }
}
