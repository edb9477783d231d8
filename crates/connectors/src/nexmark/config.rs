//! The options of a nexmark table, and the fixed parameters of the public suite.

use weir_connector_kinds::nexmark::PROPORTIONS;
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::sequence::Epochs;
use crate::shares::elapsed_ms;

/// Ids start here, so that joins find matches early.
pub(super) const FIRST_AUCTION_ID: u64 = 1000;
pub(super) const FIRST_PERSON_ID: u64 = 1000;
pub(super) const FIRST_CATEGORY_ID: u64 = 10;
pub(super) const CATEGORIES: u64 = 5;
/// A bid is for a hot auction with probability 1 − 1/2.
pub(super) const HOT_AUCTION_RATIO: u64 = 2;
/// A bid comes from a hot bidder with probability 1 − 1/4.
pub(super) const HOT_BIDDER_RATIO: u64 = 4;
/// A bid uses a hot channel with probability 1 − 1/2, and an auction has a hot seller with probability 1 − 1/4.
pub(super) const HOT_CHANNEL_RATIO: u64 = 2;
pub(super) const HOT_SELLER_RATIO: u64 = 4;
/// Each block of this many auctions or persons has its own hot one.
pub(super) const HOT_EVERY: u64 = 100;
pub(super) const AUCTIONS_IN_FLIGHT: u64 = 100;
pub(super) const PERSONS_ACTIVE: u64 = 1000;
/// Events may refer to ids up to this far beyond the last generated one.
pub(super) const ID_LEAD: u64 = 10;
/// The average event sizes, to which the `extra` field pads events.
pub(super) const PERSON_BYTES: u64 = 200;
pub(super) const AUCTION_BYTES: u64 = 500;
pub(super) const BID_BYTES: u64 = 100;

const BASE_TIME_MS: u64 = 1_436_918_400_000;
const PROPORTION_MAX: u64 = 1_000_000;
const RATE_MAX: u64 = 1_000_000_000_000;

/// The parameters that determine the generated events.
#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) seed: u64,
    pub(super) epochs: Epochs,
    /// Events per second of event time.
    pub(super) rate: u64,
    pub(super) base_time_ms: i64,
    /// Events per second of wall-clock time across all splits, or `None` for no limit.
    pub(super) emit_rate: Option<u64>,
    /// Whether to generate only the columns and events that the query reads.
    pub(super) push_down: bool,
}

impl Config {
    pub(super) fn new(spec: &ConnectorSpec) -> Result<Self> {
        let bounded = |key: &str, default, min, max| {
            let value = spec.integer(key, default)?;
            if (min..=max).contains(&value) {
                return Ok(value);
            }
            Err(Error::invalid(format!("option '{key}' must be between {min} and {max}, not {value}")))
        };
        let [persons, auctions, bids] =
            PROPORTIONS.map(|(option, default)| bounded(option, default, 0, PROPORTION_MAX));
        let persons = persons?;
        let auctions = auctions?;
        let bids = bids?;
        if persons + auctions + bids == 0 {
            return Err(Error::invalid("the proportions of persons, auctions and bids are all zero"));
        }
        let rate = bounded("first-event.rate", 10_000, 1, RATE_MAX)?;
        if spec.integer("next-event.rate", rate)? != rate {
            return Err(Error::invalid("options 'first-event.rate' and 'next-event.rate' differ")
                .with_hint("The rate does not change over event time: give both the same value, or only the first."));
        }
        let emit_rate = bounded("emit.rate", 0, 0, RATE_MAX)?;
        Ok(Self {
            seed: spec.integer("seed", 0)?,
            epochs: Epochs { persons, auctions, total: persons + auctions + bids },
            rate,
            base_time_ms: bounded("base-time", BASE_TIME_MS, 0, i64::MAX as u64 / 4)? as i64,
            emit_rate: (emit_rate > 0).then_some(emit_rate),
            push_down: spec.boolean("push-down", true)?,
        })
    }

    /// Event time of one event.
    pub(super) fn time_ms(&self, event: u64) -> i64 {
        self.base_time_ms.saturating_add(elapsed_ms(event, self.rate))
    }

    /// Returns the number of events within which `AUCTIONS_IN_FLIGHT` auctions start.
    pub(super) fn auction_horizon(&self) -> u64 {
        AUCTIONS_IN_FLIGHT * self.epochs.total / self.epochs.auctions.max(1)
    }

    /// Returns the zero-based index of the last person generated before the auctions and bids of this epoch.
    pub(super) fn last_person(&self, epoch: u64) -> u64 {
        ((epoch + 1) * self.epochs.persons).saturating_sub(1)
    }

    /// Returns the zero-based index of the last auction generated before the bids of this epoch.
    pub(super) fn last_auction(&self, epoch: u64) -> u64 {
        ((epoch + 1) * self.epochs.auctions).saturating_sub(1)
    }
}
