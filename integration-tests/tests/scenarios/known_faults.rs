//! The faults that scenarios find and that are not fixed yet. Remove an entry together with its fault.
//!
//! Every report lists them. The test suite omits the scenarios that they affect, and counts these. A long run executes
//! those scenarios too, and attributes a failure to an entry if the symptom matches.

use crate::model::Scenario;
use crate::model::setup::Layout;
use crate::model::step::{Step, Volume};
use crate::system::Symptom;

pub(crate) struct KnownFault {
    pub(crate) description: &'static str,
    pub(crate) symptoms: &'static [Symptom],
    pub(crate) affects: fn(&Scenario) -> bool,
}

pub(crate) const KNOWN_FAULTS: &[KnownFault] = &[KnownFault {
    description: "A job stops reading a monitored directory after 4,096 files.",
    symptoms: &[Symptom::WrongRows, Symptom::CommandFailed],
    affects: has_thousands_of_files,
}];

fn has_thousands_of_files(scenario: &Scenario) -> bool {
    let feeds = |volume: Volume| {
        let steps = scenario.steps.iter().filter(|step| matches!(step, Step::Feed(fed, _) if *fed == volume));
        steps.count() + usize::from(scenario.backlog == volume)
    };
    let fills_two_tables = scenario.setup.input.reads_both_tables() && feeds(Volume::Medium) >= 3;
    scenario.setup.layout == Layout::FilePerRow && (feeds(Volume::Large) > 0 || fills_two_tables)
}
