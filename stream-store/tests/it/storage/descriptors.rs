//! Tests of a store that has reached the limit on open files. The limit applies per process, so each test runs in its
//! own process.

use std::env;
use std::fs::File;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use weir_stream_store::Store;
use weir_types::Code;
use weir_types::store::StreamOptions;
use weir_types::stream::{Offset, StreamName};

use crate::storage::fixture::{P0, block, config, cut, filled, name, read, runtime, values};

/// Reruns a test in a child process with a low open-file limit. Returns `true` in the child.
fn is_alone(test: &str) -> bool {
    const ALONE: &str = "WEIR_TEST_ALONE";
    if env::var_os(ALONE).is_some() {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(100), ..limit }).unwrap();
        return true;
    }
    let test = format!("storage::descriptors::{test}");
    let run = Command::new(env::current_exe().unwrap()).args(["--exact", &test]).env(ALONE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success() && said.contains("1 passed"), "{said}");
    false
}

/// Uses up all file descriptors except `free`.
fn all_but(free: usize) -> Vec<File> {
    let mut taken: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    taken.truncate(taken.len() - free);
    taken
}

#[test]
fn an_append_that_needs_a_file_too_many_is_refused_for_now_and_the_log_goes_on() {
    if !is_alone("an_append_that_needs_a_file_too_many_is_refused_for_now_and_the_log_goes_on") {
        return;
    }
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = filled(dir.path(), 0).await;
        // Each append fills a segment, so the next one must create a new segment.
        let append = async || store.append(&name(), P0, block(&["x".repeat(5000)]), None).await;
        append().await.unwrap();
        for free in 0..2 {
            let taken = all_but(free);
            let refused = append().await.map(drop).unwrap_err();
            drop(taken);
            assert_eq!(refused.code, Code::Unavailable, "with {free} left: {refused}");
        }
        assert_eq!(append().await.unwrap().base_offset, Offset(1));
        drop(store);
        let store = Store::open(config(dir.path())).unwrap();
        assert_eq!(store.describe_stream(&name()).unwrap().ends(), cut(2));
    });
}

#[test]
fn streams_are_made_and_found_whole_or_not_at_all_however_few_files_may_be_opened() {
    if !is_alone("streams_are_made_and_found_whole_or_not_at_all_however_few_files_may_be_opened") {
        return;
    }
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let mut store = filled(dir.path(), 60).await;
        let other: StreamName = "s/other".parse().unwrap();
        let mut refusals = 0;
        loop {
            let taken = all_but(refusals);
            let made = store.create_stream(&other, StreamOptions::new(3), false).await;
            drop(taken);
            let Err(refused) = made else { break };
            assert_eq!(refused.code, Code::Unavailable, "with {refusals} left: {refused}");
            assert_eq!(store.describe_stream(&other).unwrap_err().code, Code::NotFound);
            refusals += 1;
        }
        assert!(refusals > 3, "a file for each partition");
        drop(store);
        refusals = 0;
        store = loop {
            let taken = all_but(refusals);
            let opened = Store::open(config(dir.path()));
            drop(taken);
            match opened {
                Ok(store) => break store,
                Err(refused) => assert_eq!(refused.code, Code::Unavailable, "with {refusals} left: {refused}"),
            }
            refusals += 1;
        };
        assert!(refusals > 4, "a file for each partition");
        assert!(store.describe_stream(&other).unwrap().partitions.iter().all(|partition| partition.fault.is_none()));
        assert_eq!(read(&store, 0).await, (values(0, 180), None));
    });
}

#[test]
fn streams_leave_open_files_for_other_namespaces_and_for_connections() {
    if !is_alone("streams_leave_open_files_for_other_namespaces_and_for_connections") {
        return;
    }
    runtime().block_on(async {
        let dir = TempDir::new().unwrap();
        let store = Store::open(config(dir.path())).unwrap();
        let create = async |name: &str, partitions| {
            store.create_stream(&name.parse().unwrap(), StreamOptions::new(partitions), false).await.map(drop)
        };
        create("a/large", 49).await.unwrap();
        let error = create("a/more", 1).await.unwrap_err();
        assert_eq!(error.message, "namespace a has reached its limit of open files for streams");
        create("b/large", 24).await.unwrap();
        let error = create("c/more", 1).await.unwrap_err();
        assert_eq!(error.code, Code::ResourceExhausted);
        assert_eq!(error.detail.as_deref(), Some("limit 75, used 75, requested 2"));
    });
}
