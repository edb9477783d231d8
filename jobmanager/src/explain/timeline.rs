//! Merges the log events of several processes, each with its own clock, into one timeline.
//!
//! A node's clock offset is known only to within half of the request's round-trip time. Its timestamps are corrected if
//! the offset exceeds that uncertainty. The events of one node always keep their order.

use weir_types::Result;
use weir_types::event::{LogEvent, Recollection};

/// One node's log events, or the error from querying it.
#[derive(Debug)]
pub(super) struct Said {
    pub(super) name: String,
    pub(super) address: String,
    /// How far the node's clock is ahead, or 0 if the offset is within the measurement uncertainty.
    pub(super) ahead_us: i64,
    pub(super) recalled: Result<Recollection>,
}

/// Log events in time order, each with the name of its node.
pub(super) type Timeline = Vec<(String, LogEvent)>;

/// Estimates how far a node's clock is ahead of the local clock, from the local times of the request and the response.
pub(super) fn clock_ahead_us(asked_us: u64, answered_us: u64, recalled: &Recollection) -> i64 {
    let uncertainty = answered_us.saturating_sub(asked_us) / 2;
    let difference = i128::from(recalled.now_us) - i128::from(asked_us + uncertainty);
    match i64::try_from(difference) {
        Ok(ahead) if ahead.unsigned_abs() > uncertainty => ahead,
        _ => 0,
    }
}

/// Merges the events of all nodes in order of corrected time.
pub(super) fn merge(said: Vec<Said>) -> Timeline {
    let mut timeline = Timeline::new();
    for Said { name, ahead_us, recalled, .. } in said {
        let mut latest = 0;
        for mut event in recalled.map(|recalled| recalled.events).unwrap_or_default() {
            // Keep each node's timestamps monotonic, so that setting its clock back does not reorder its events.
            latest = event.at_us.saturating_add_signed(-ahead_us).max(latest);
            event.at_us = latest;
            timeline.push((name.clone(), event));
        }
    }
    timeline.sort_by_key(|(_, event)| event.at_us);
    timeline
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recalled(now_us: u64, events: &[(u64, &str)]) -> Recollection {
        let event = |(at_us, message): &(u64, &str)| LogEvent {
            at_us: *at_us,
            level: "INFO".to_owned(),
            message: (*message).to_owned(),
            fields: Vec::new(),
        };
        Recollection { now_us, complete_since_us: 0, events: events.iter().map(event).collect() }
    }

    fn said(name: &str, ahead_us: i64, recalled: Recollection) -> Said {
        Said { name: name.to_owned(), address: String::new(), ahead_us, recalled: Ok(recalled) }
    }

    #[test]
    fn clock_skew_within_the_round_trip_is_ignored() {
        let ahead = |now_us| clock_ahead_us(1_000, 1_200, &recalled(now_us, &[]));
        assert_eq!([ahead(1_100), ahead(1_199), ahead(1_200), ahead(1_000)], [0; 4]);
        assert_eq!((ahead(6_100), ahead(100)), (5_000, -1_000));
        assert_eq!(ahead(u64::MAX), 0);
    }

    #[test]
    fn events_are_in_order_of_corrected_time_and_of_each_node() {
        let timeline = merge(vec![
            said("jm", 0, recalled(0, &[(100, "trigger"), (400, "done")])),
            // This node's clock was set back between the events.
            said("tm", 1_000, recalled(0, &[(1_200, "barrier"), (1_150, "written"), (1_300, "acknowledged")])),
            Said {
                name: "store".to_owned(),
                address: String::new(),
                ahead_us: 0,
                recalled: Err(weir_types::Error::unavailable("gone")),
            },
        ]);
        let order: Vec<_> = timeline.iter().map(|(node, e)| format!("{} {node} {}", e.at_us, e.message)).collect();
        assert_eq!(order, ["100 jm trigger", "200 tm barrier", "200 tm written", "300 tm acknowledged", "400 jm done"]);
    }
}
