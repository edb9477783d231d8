//! Counts the pairs of features that have occurred together in a scenario.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::Scenario;

/// The number of scenarios that are generated, but not run, to find the possible pairs.
const SAMPLE_SIZE: u64 = 3_000;

/// The best result of any scenario that has both features of a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    Untested,
    Rejected,
    Covered,
}

#[derive(Default)]
pub(crate) struct Coverage(BTreeMap<String, Status>);

impl Coverage {
    /// Adds the pairs that the generator can produce as untested.
    pub(crate) fn add_possible_pairs(&mut self) {
        for scenario in (0..SAMPLE_SIZE).map(Scenario::generate) {
            self.record(&scenario.features(), Status::Untested);
        }
    }

    pub(crate) fn record<'a>(&mut self, features: impl IntoIterator<Item = &'a String>, status: Status) {
        let mut features: BTreeSet<&String> = features.into_iter().collect();
        while let Some(first) = features.pop_first() {
            for second in &features {
                let best = self.0.entry(format!("{first}\t{second}")).or_insert(status);
                *best = status.max(*best);
            }
        }
    }

    pub(crate) fn count(&self, status: Status) -> usize {
        self.0.values().filter(|best| **best == status).count()
    }

    /// Returns one tab-separated line for each pair.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(pair, status)| format!("{pair}\t{status:?}")).collect()
    }
}

#[test]
fn a_pair_is_rejected_only_if_no_scenario_covers_it() {
    let mut coverage = Coverage::default();
    coverage.record(&["b", "a"].map(String::from), Status::Covered);
    coverage.record(&["a", "b", "c"].map(String::from), Status::Rejected);
    assert_eq!(coverage.lines(), ["a\tb\tCovered", "a\tc\tRejected", "b\tc\tRejected"]);
}
