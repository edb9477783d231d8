//! Global transaction identifiers (GTIDs), which describe a position in terms that all replicas of a MySQL server share.

use std::fmt;

use mysql_async::binlog::events::GtidEvent;
use weir_connector_kinds::cdc::LogPosition;
use weir_types::{Error, Result};

use super::server::{BinlogPosition, parse_number};

/// A position has no GTIDs if they consist of more intervals than this.
const INTERVALS_MAX: usize = 128;

/// Consecutive transactions of one server and tag.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GtidInterval {
    server: u128,
    tag: String,
    first: u64,
    last: u64,
}

impl From<&GtidEvent> for GtidInterval {
    fn from(event: &GtidEvent) -> Self {
        let tag = event.tag().map(|tag| tag.as_str().to_owned()).unwrap_or_default();
        Self { server: u128::from_be_bytes(event.sid()), tag, first: event.gno(), last: event.gno() }
    }
}

impl GtidInterval {
    fn has_origin_of(&self, other: &Self) -> bool {
        self.server == other.server && self.tag == other.tag
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend(self.server.to_be_bytes());
        bytes.extend(self.first.to_be_bytes());
        bytes.extend(self.last.to_be_bytes());
        bytes.push(self.tag.len() as u8);
        bytes.extend(self.tag.as_bytes());
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let server = u128::from_be_bytes(*bytes.split_off(..16)?.first_chunk()?);
        let first = u64::from_be_bytes(*bytes.split_off(..8)?.first_chunk()?);
        let last = u64::from_be_bytes(*bytes.split_off(..8)?.first_chunk()?);
        let tag_length = usize::from(*bytes.split_off_first()?);
        Some(Self { server, tag: String::from_utf8(bytes.split_off(..tag_length)?.to_vec()).ok()?, first, last })
    }
}

/// A set of transactions. Its intervals are in ascending order, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GtidSet(Vec<GtidInterval>);

impl GtidSet {
    /// Parses a set that the server has printed, such as `UUID:1-5:7:tag:1-2`. The thread ids of `gtid_owned` are ignored.
    ///
    /// # Errors
    /// If a UUID or a number is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        let mut set = Self::default();
        for (uuid, parts) in text.split(',').filter_map(|entry| entry.trim().split_once(':')) {
            let server = u128::from_str_radix(&uuid.replace('-', ""), 16)
                .map_err(|_| Error::invalid(format!("'{uuid}' is not a server UUID")))?;
            let mut tag = "";
            for part in parts.split(':').filter_map(|part| part.split('#').next()) {
                if part.starts_with(|character: char| character.is_ascii_digit()) {
                    let (first, last) = part.split_once('-').unwrap_or((part, part));
                    set.insert(GtidInterval {
                        server,
                        tag: tag.to_owned(),
                        first: parse_number(first)?,
                        last: parse_number(last)?,
                    });
                } else {
                    tag = part;
                }
            }
        }
        Ok(set)
    }

    /// Adds transactions.
    pub fn insert(&mut self, interval: GtidInterval) {
        self.0.insert(self.0.partition_point(|known| *known < interval), interval);
        self.0.dedup_by(|next, previous| {
            let touches = previous.has_origin_of(next) && next.first <= previous.last.saturating_add(1);
            if touches {
                previous.last = previous.last.max(next.last);
            }
            touches
        });
    }

    /// Adds the transactions of another set.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|interval| self.insert(interval));
    }

    /// Returns whether all transactions of `other` are in this set.
    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|interval| self.contains(interval))
    }

    pub(super) fn contains(&self, other: &GtidInterval) -> bool {
        self.0.iter().any(|own| own.has_origin_of(other) && own.first <= other.first && other.last <= own.last)
    }

    pub(super) fn count(&self) -> u64 {
        let lengths = self.0.iter().map(|interval| interval.last.saturating_sub(interval.first).saturating_add(1));
        lengths.fold(0, u64::saturating_add)
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, GtidInterval { server, tag, first, last }) in self.0.iter().enumerate() {
            let mut uuid = format!("{server:032x}");
            [20, 16, 12, 8].into_iter().for_each(|place| uuid.insert(place, '-'));
            let comma = if index == 0 { "" } else { "," };
            let colon = if tag.is_empty() { "" } else { ":" };
            write!(f, "{comma}{uuid}{colon}{tag}:{first}-{last}")?;
        }
        Ok(())
    }
}

/// A point between two transactions. In the detail of a [`LogPosition`], it follows the [`BinlogPosition`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GtidPosition {
    /// All transactions before the point.
    pub executed: GtidSet,
    /// The transaction after the point, if it is known.
    pub next: Option<GtidInterval>,
}

impl GtidPosition {
    /// Returns the GTIDs of a position, if it has any.
    pub fn of(log: &LogPosition) -> Option<Self> {
        let (count, mut bytes) = log.detail.get(BinlogPosition::DETAIL_BYTES..)?.split_first()?;
        let executed = GtidSet((0..*count).map(|_| GtidInterval::decode(&mut bytes)).collect::<Option<_>>()?);
        Some(Self { executed, next: GtidInterval::decode(&mut bytes) })
    }

    /// Combines the point with its place in the binlog of one server.
    pub fn at(&self, place: BinlogPosition) -> LogPosition {
        let mut log = LogPosition::from(place);
        let intervals = &self.executed.0;
        // Unrelated servers would agree on an empty set.
        if (1..=INTERVALS_MAX).contains(&intervals.len()) {
            log.detail.reserve((intervals.len() + 1) * size_of::<GtidInterval>());
            log.detail.push(intervals.len() as u8);
            intervals.iter().chain(&self.next).for_each(|interval| interval.encode(&mut log.detail));
        }
        log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: &str = "0a11fa47-71ca-11e1-9e33-c80aa9429562";

    #[test]
    fn holes_and_tags_survive_merging_and_encoding() {
        let executed = GtidSet::parse(&format!("{SERVER}:9-10:1-3:5-7:a:8,\n{SERVER}:4#12")).unwrap();
        assert_eq!(executed.to_string(), format!("{SERVER}:1-7,{SERVER}:9-10,{SERVER}:a:8-8"));
        let mut hole = GtidSet::parse(&format!("{SERVER}:8")).unwrap();
        assert_eq!((executed.count(), executed.includes(&hole)), (10, false));
        let position = GtidPosition { executed, next: hole.0.pop() };
        let place = BinlogPosition { file: 1, position: 2, file_created: 3, time: 4 };
        assert_eq!(BinlogPosition::from(&position.at(place)), place);
        assert_eq!(GtidPosition::of(&position.at(place)), Some(position));
        assert_eq!(GtidPosition::of(&place.into()), None);
    }
}
