//! Pins the uids of every kind and variant of stateful operator.
//!
//! A savepoint finds its operators by their uids. If this test fails, savepoints of released versions can no longer be
//! restored: correct the code, and never the expected uids.

use std::collections::BTreeSet;

use weir_sql::{PlanContext, plan};

/// Paragraphs: first the tables, and then one for each statement, which ends with the sorted uids of its operators.
const PINNED: &str = include_str!("pinned_uids.sql");

#[test]
fn operators_keep_the_uids_of_released_versions() {
    let (tables, cases) = PINNED.split_once("\n\n").unwrap();
    for case in cases.split("\n\n") {
        let (statement, expected) = case.split_once("\n-- ").unwrap();
        let graph = plan(&format!("{tables}{statement}"), &PlanContext::default()).unwrap().graph.unwrap();
        let uids: BTreeSet<&str> = graph.operators.iter().filter_map(|operator| operator.uid.as_deref()).collect();
        assert_eq!(uids, expected.split_whitespace().collect(), "{statement}");
    }
}
