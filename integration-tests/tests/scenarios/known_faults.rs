//! The faults that scenarios find and that are not fixed yet. Remove an entry together with its fault.
//!
//! Every report lists them. The test suite omits the scenarios that they affect, and counts these. A long run executes
//! those scenarios too, and attributes a failure to an entry if the symptom matches.

use crate::model::Scenario;
use crate::model::job::Edit;
use crate::model::setup::SinkMode;
use crate::system::Symptom;

pub(crate) struct KnownFault {
    pub(crate) description: &'static str,
    pub(crate) symptoms: &'static [Symptom],
    pub(crate) affects: fn(&Scenario) -> bool,
}

pub(crate) const KNOWN_FAULTS: &[KnownFault] = &[KnownFault {
    description: "An update of the window size is rejected if the windows read updating input and write an append-only table.",
    symptoms: &[Symptom::CommandFailed],
    affects: |scenario| {
        let setup = &scenario.setup;
        setup.source.has_updates() && setup.sink_mode == SinkMode::Append && scenario.has_edit(Edit::ResizeWindow)
    },
}];
