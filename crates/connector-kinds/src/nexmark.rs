//! Planning support for the `nexmark` connector, and the assignment of its events to splits.

use weir_types::connector::OptionEffect::{Operation, Range};
use weir_types::connector::{Connector, ConnectorKind, Descriptor, Generator, OptionKind, OptionSpec, Replay, Subset};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Error, Result};

use crate::generated::{parse_share, shares, split};

/// The Nexmark event generator.
pub const KIND: ConnectorKind = ConnectorKind::new(&Nexmark);

/// Events are assigned to splits round-robin, in blocks of this size.
pub const NEXMARK_BLOCK_EVENTS: u64 = 1000;

/// For each `event_type`, the option that sets the number of such events per epoch, and its default.
pub const PROPORTIONS: [(&str, u64); 3] = [("person.proportion", 1), ("auction.proportion", 3), ("bid.proportion", 46)];

struct Nexmark;

static NEXMARK: Descriptor = Descriptor {
    source: true,
    replay: Replay::ToOffset,
    projection_push_down: true,
    filter_push_down: &["event_type"],
    ..Descriptor::new("nexmark", OPTIONS, &[])
};

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::optional("events.num", OptionKind::Integer, "number of events; default 0: unbounded").affects(Range),
    OptionSpec::optional("first-event.rate", OptionKind::Integer, "events per second of event time; default 10000"),
    OptionSpec::optional(
        "next-event.rate",
        OptionKind::Integer,
        "accepted for compatibility with the Nexmark suite, where the rate may vary; must equal first-event.rate",
    ),
    OptionSpec::optional(
        "emit.rate",
        OptionKind::Integer,
        "events per second of wall-clock time across all splits; default 0: as fast as possible",
    )
    .affects(Operation),
    OptionSpec::optional("seed", OptionKind::Integer, "event i is a pure function of (seed, i); default 0"),
    OptionSpec::optional(
        "base-time",
        OptionKind::Integer,
        "event time of event 0 in ms since the epoch; default 1436918400000 (2015-07-15)",
    ),
    OptionSpec::optional(
        "splits",
        OptionKind::Integer,
        "number of splits of the event sequence, fixed at job creation; default the parallelism",
    ),
    OptionSpec::optional("person.proportion", OptionKind::Integer, "default 1"),
    OptionSpec::optional("auction.proportion", OptionKind::Integer, "default 3"),
    OptionSpec::optional("bid.proportion", OptionKind::Integer, "default 46"),
    OptionSpec::optional("push-down", OptionKind::Boolean, "generate only what the query reads; default true"),
];

impl Connector for Nexmark {
    fn descriptor(&self) -> &'static Descriptor {
        &NEXMARK
    }

    fn pushes_down(&self, table: &ConnectorSpec) -> bool {
        table.text("push-down").is_none_or(|value| !value.eq_ignore_ascii_case("false"))
    }

    fn subset(&self, table: &ConnectorSpec, column: &str, value: i64) -> Option<Subset> {
        const KEYS: [Option<&[&str]>; 3] = [Some(&["person", "id"]), Some(&["auction", "id"]), None];
        let kind = usize::try_from(value).ok().filter(|kind| column == "event_type" && *kind < KEYS.len())?;
        let counts = PROPORTIONS.map(|(option, default)| table.integer(option, default).unwrap_or(default) as f64);
        Some(Subset { share: counts[kind] / counts.iter().sum::<f64>().max(1.0), key: KEYS[kind] })
    }

    fn generator(&self) -> Option<&dyn Generator> {
        Some(self)
    }
}

impl Generator for Nexmark {
    fn splits(&self, table: &ConnectorSpec, parallelism: Parallelism, _now: Millis) -> Result<Vec<SplitPosition>> {
        let count = shares(table, parallelism)?;
        let events = table.integer("events.num", 0)?;
        let share = |index| {
            let share = NexmarkSplit { index, count };
            split(share.name(), (events > 0).then(|| share.events_before(events)))
        };
        Ok((0..count).map(share).collect())
    }

    fn end(&self, table: &ConnectorSpec, split: &str) -> Result<Option<u64>> {
        let split = NexmarkSplit::parse(split)?;
        let events = table.integer("events.num", 0)?;
        Ok((events > 0).then(|| split.events_before(events)))
    }
}

/// A subset of the event sequence: split `index` of `count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NexmarkSplit {
    /// The zero-based index of the split.
    pub index: u64,
    /// The total number of splits.
    pub count: u64,
}

impl NexmarkSplit {
    /// The split's name, `split-<index>-of-<count>`.
    pub fn name(self) -> String {
        format!("split-{}-of-{}", self.index, self.count)
    }

    /// Parses a split name.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the name does not have the form that [`NexmarkSplit::name`] produces.
    pub fn parse(name: &str) -> Result<Self> {
        let (index, count) =
            parse_share(name).ok_or_else(|| Error::invalid(format!("{name:?} is not a nexmark split")))?;
        Ok(Self { index, count })
    }

    /// Converts a position within the split to an event number in the whole sequence.
    pub fn event_number(self, position: u64) -> u64 {
        let block = position / NEXMARK_BLOCK_EVENTS;
        let within = position % NEXMARK_BLOCK_EVENTS;
        (block * self.count + self.index) * NEXMARK_BLOCK_EVENTS + within
    }

    /// How many of the first `events` events of the whole sequence belong to the split.
    pub fn events_before(self, events: u64) -> u64 {
        let round = NEXMARK_BLOCK_EVENTS * self.count;
        let rest = (events % round).saturating_sub(self.index * NEXMARK_BLOCK_EVENTS).min(NEXMARK_BLOCK_EVENTS);
        events / round * NEXMARK_BLOCK_EVENTS + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(options: &[(&str, &str)]) -> ConnectorSpec {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        ConnectorSpec { kind: KIND, options: options.collect() }
    }

    #[test]
    fn nexmark_splits_own_every_event_once() {
        for (count, events) in [(1, 10_500), (3, 10_500), (4, 999), (7, 21_000), (5, 0)] {
            let mut owned = Vec::new();
            for index in 0..count {
                let split = NexmarkSplit { index, count };
                owned.extend((0..split.events_before(events)).map(|position| split.event_number(position)));
                assert!(split.event_number(split.events_before(events)) >= events, "{split:?} misses one of {events}");
            }
            owned.sort_unstable();
            assert_eq!(owned, (0..events).collect::<Vec<_>>(), "{count} splits of {events}");
        }
    }

    #[test]
    fn nexmark_splits_default_to_the_parallelism_and_end_with_their_share() {
        let splits = |options| Nexmark.splits(&table(options), Parallelism::new(2).unwrap(), Millis(0));
        let ended = [("events.num", "2500")];
        let two = splits(&ended).unwrap();
        let shown: Vec<_> = two.iter().map(|split| (split.split.as_str(), split.end)).collect();
        assert_eq!(shown, [("split-0-of-2", Some(1500)), ("split-1-of-2", Some(1000))]);
        assert!(two.iter().all(|split| Nexmark.end(&table(&ended), &split.split) == Ok(split.end)));
        assert_eq!(splits(&[("splits", "5")]).unwrap().len(), 5);
        assert_eq!(splits(&[]).unwrap()[0].end, None);
        assert!(splits(&[("splits", "0")]).is_err());
        let split = NexmarkSplit { index: 2, count: 3 };
        assert_eq!(NexmarkSplit::parse(&split.name()).unwrap(), split);
        assert!(NexmarkSplit::parse("split-3-of-3").is_err());
    }
}
