//! Parses the options that select a table's topics and its start and end positions, and defines the names of its
//! splits.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::Refusal;
use weir_types::graph::ConnectorSpec;
use weir_types::snapshot::SplitPosition;
use weir_types::subscription::Subscription;
use weir_types::{Error, Result};

use super::pattern::TopicPattern;
use super::{BROKERS, PATTERN, TOPIC, UPSERT_KIND};

/// Flink's switch for committing offsets to the consumer group.
const COMMIT_OFFSETS: &str = "properties.commit.offsets.on.checkpoint";

/// The topics of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topics {
    /// An explicit list of topics.
    Named(Vec<String>),
    /// The topics whose entire name matches this regular expression.
    Matching(String),
}

impl Topics {
    /// Returns the topics that a table's options select.
    ///
    /// # Errors
    /// Unless exactly one of `topic` and `topic-pattern` is set and valid.
    pub fn of(table: &ConnectorSpec) -> Result<Self, Refusal> {
        match (table.text(TOPIC), table.text(PATTERN)) {
            (Some(_), Some(_)) => {
                let error = Error::invalid(format!("options '{TOPIC}' and '{PATTERN}' are mutually exclusive"));
                Err(unwanted(PATTERN, error.with_hint("Remove one of them.")))
            }
            (None, None) => {
                let error = Error::invalid(format!("connector '{}' needs the option '{TOPIC}'", table.kind));
                Err(Refusal::of_table(error.with_hint(format!("A source can use '{PATTERN}' instead."))))
            }
            (None, Some(pattern)) => {
                let topics = Self::Matching(pattern.to_owned());
                topics.matcher().map(drop).map_err(|error| Refusal::of_option(PATTERN, error))?;
                Ok(topics)
            }
            (Some(names), None) => {
                let mut seen = BTreeSet::new();
                let names = names.trim_end().trim_end_matches(';').split(';').map(str::trim);
                let names: Vec<String> = names.filter(|name| seen.insert(*name)).map(str::to_owned).collect();
                if let Some(wrong) = names.iter().find(|name| !is_topic(name)) {
                    let error = Error::invalid(format!("{wrong:?} is not a valid topic name")).with_detail(
                        "Names have up to 249 letters, digits, '.', '_' and '-'; several are separated by ';'.",
                    );
                    return Err(Refusal::of_option(TOPIC, error));
                }
                Ok(Self::Named(names))
            }
        }
    }

    /// Returns a predicate that tests whether a topic is selected.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a malformed pattern, `UNSUPPORTED` for one with unsupported lookaround.
    pub fn matcher(&self) -> Result<impl Fn(&str) -> bool + Send + Sync + use<'_>> {
        let pattern = match self {
            Self::Named(_) => None,
            Self::Matching(pattern) => Some(TopicPattern::new(pattern)?),
        };
        Ok(move |topic: &str| match (self, &pattern) {
            (Self::Named(names), _) => names.iter().any(|name| name == topic),
            (Self::Matching(_), pattern) => pattern.as_ref().is_some_and(|pattern| pattern.is_match(topic)),
        })
    }

    /// Returns the topic if exactly one is listed by name.
    pub fn only(&self) -> Option<&str> {
        match self {
            Self::Named(names) if names.len() == 1 => names.first().map(String::as_str),
            _ => None,
        }
    }
}

/// Returns whether a table selects its topics by a pattern. Such a table expects topics to be created and deleted.
pub fn is_pattern(table: &ConnectorSpec) -> bool {
    table.text(PATTERN).is_some()
}

/// Returns whether a topic that was deleted and created again is read from its beginning. Otherwise the job fails.
pub fn reads_recreated_topics(table: &ConnectorSpec) -> bool {
    is_pattern(table) || table.kind.skips_deleted_records(table)
}

/// Returns whether a source commits its offsets to its consumer group.
///
/// # Errors
/// `INVALID_ARGUMENT` if the property is not a boolean.
pub fn commits_offsets(table: &ConnectorSpec) -> Result<bool> {
    let value = table.text(COMMIT_OFFSETS).unwrap_or("true");
    let parsed = value.trim().to_ascii_lowercase().parse();
    parsed.map_err(|_| Error::invalid(format!("option '{COMMIT_OFFSETS}' must be true or false, not '{value}'")))
}

/// The rules by which a restore matches a table whose brokers or topics were edited.
pub(crate) struct TopicSubscription;

impl Subscription for TopicSubscription {
    fn address_option(&self) -> &'static str {
        BROKERS
    }

    fn may_discard(&self, table: &ConnectorSpec, split: &str, current: &[SplitPosition]) -> bool {
        // A topic never loses partitions, so one that is still read and lacks this partition was re-created.
        let Ok((topic, _)) = parse_split(split) else { return false };
        let is_still_read =
            current.iter().any(|other| parse_split(&other.split).is_ok_and(|(other, _)| other == topic));
        !is_still_read || reads_recreated_topics(table)
    }

    fn reads_recreated_logs(&self, table: &ConnectorSpec) -> bool {
        reads_recreated_topics(table)
    }
}

fn is_topic(name: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !matches!(name, "" | "." | "..") && name.len() <= 249 && name.bytes().all(legal)
}

/// Creates an error for an option that must not be set.
pub(super) fn unwanted(option: &str, error: Error) -> Refusal {
    Refusal { is_unwanted: true, ..Refusal::of_option(option, error) }
}

/// A start or end position for all partitions of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    /// The first record of each partition.
    Earliest,
    /// The offset after the last record of each partition.
    Latest,
    /// The committed offsets of the consumer group.
    Group,
    /// The first record at or after this timestamp, in milliseconds since the epoch.
    Time(i64),
    /// These offsets, by partition. Other partitions use the consumer group's offsets.
    Offsets(BTreeMap<i32, i64>),
}

/// Returns the position at which a new job starts reading.
///
/// # Errors
/// If a `scan.startup.*` option is missing or invalid.
pub fn start(table: &ConnectorSpec) -> Result<Position, Refusal> {
    // An upsert table must be read from the start, because the latest record of a key can be at any offset.
    let default = if table.kind == UPSERT_KIND { "earliest-offset" } else { "group-offsets" };
    let found = position(table, "startup", table.text("scan.startup.mode").unwrap_or(default))?;
    Ok(found.unwrap_or(Position::Earliest))
}

/// Returns the position at which reading ends, or `None` for an unbounded table. It is resolved to offsets when the job
/// starts.
///
/// # Errors
/// If a `scan.bounded.*` option is missing or invalid.
pub fn end(table: &ConnectorSpec) -> Result<Option<Position>, Refusal> {
    position(table, "bounded", table.text("scan.bounded.mode").unwrap_or("unbounded"))
}

fn position(table: &ConnectorSpec, what: &str, mode: &str) -> Result<Option<Position>, Refusal> {
    let given = |rest: &str| {
        let key = format!("scan.{what}.{rest}");
        match table.text(&key) {
            Some(value) => Ok((key, value)),
            None => Err(Refusal::of_table(Error::invalid(format!(
                "'scan.{what}.mode' = '{mode}' needs the option '{key}'"
            )))),
        }
    };
    Ok(Some(match mode {
        "unbounded" => return Ok(None),
        "earliest-offset" => Position::Earliest,
        "latest-offset" => Position::Latest,
        "timestamp" => {
            let (key, value) = given("timestamp-millis")?;
            let wrong = |_| {
                Refusal::of_option(
                    &key,
                    Error::invalid(format!("option '{key}' must be milliseconds since 1970, not '{value}'")),
                )
            };
            Position::Time(value.trim().parse().map_err(wrong)?)
        }
        "specific-offsets" => {
            let (key, value) = given("specific-offsets")?;
            if Topics::of(table)?.only().is_none() {
                let error = Error::invalid(format!("option '{key}' requires a single topic"));
                return Err(unwanted(&key, error.with_hint("Declare a table for each topic.")));
            }
            Position::Offsets(offsets(value).ok_or_else(|| {
                let error = Error::invalid(format!("option '{key}' does not take the value '{value}'"));
                Refusal::of_option(
                    &key,
                    error.with_detail("The expected form is 'partition:0,offset:42;partition:1,offset:300'."),
                )
            })?)
        }
        _ => Position::Group,
    }))
}

fn offsets(text: &str) -> Option<BTreeMap<i32, i64>> {
    let offset = |pair: &str| {
        let (partition, offset) = pair.split_once(',')?;
        let partition = partition.trim().strip_prefix("partition:")?.parse::<i32>().ok()?;
        let offset = offset.trim().strip_prefix("offset:")?.parse::<i64>().ok()?;
        (partition >= 0 && offset >= 0).then_some((partition, offset))
    };
    text.trim().trim_end_matches(';').split(';').map(offset).collect()
}

/// Returns the split name of a partition, which equals the name of its log directory on a broker.
pub fn split_name(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// Parses a split name into its topic and partition.
///
/// # Errors
/// `INVALID_ARGUMENT` if the name does not have the form that [`split_name`] produces.
pub fn parse_split(split: &str) -> Result<(&str, i32)> {
    let parse = || {
        let (topic, partition) = split.rsplit_once('-')?;
        is_topic(topic).then_some((topic, partition.parse::<i32>().ok().filter(|partition| *partition >= 0)?))
    };
    parse().ok_or_else(|| Error::invalid(format!("{split:?} is not a partition of a Kafka topic")))
}

#[cfg(test)]
mod tests {
    use super::super::KIND;
    use super::*;

    fn table(options: &[(&str, &str)]) -> ConnectorSpec {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        ConnectorSpec { kind: KIND, options }
    }

    #[test]
    fn splits_are_named_after_their_partitions() {
        assert_eq!(parse_split(&split_name("a-1.b", 7)).unwrap(), ("a-1.b", 7));
        for wrong in ["a", "-1", "a-x", "ä-1", "p-99999999999"] {
            assert!(parse_split(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn topics_are_named_or_matched() {
        let topics = |options: &[(&str, &str)]| Topics::of(&table(options)).map_err(|refusal| refusal.error.message);
        assert_eq!(topics(&[("topic", "a; b-2")]), Ok(Topics::Named(vec!["a".to_owned(), "b-2".to_owned()])));
        let matching = topics(&[("topic-pattern", "a|b.*")]).unwrap();
        let is_one = matching.matcher().unwrap();
        assert_eq!(["a", "ab", "b", "bc", "xb"].map(is_one), [true, false, true, true, false], "whole names");
        assert!(topics(&[("topic-pattern", "a(")]).is_err());
        assert_eq!(topics(&[("topic", "b;a;b;")]), Ok(Topics::Named(vec!["b".to_owned(), "a".to_owned()])));
        assert!(topics(&[("topic", ";")]).is_err() && topics(&[("topic", "a b")]).is_err());
        assert!(topics(&[]).is_err() && topics(&[("topic", "a"), ("topic-pattern", "a")]).is_err());
    }

    #[test]
    fn positions_are_those_of_flink() {
        let start = |options: &[(&str, &str)]| {
            start(&table(&[&[("topic", "t")], options].concat())).map_err(|refusal| refusal.error.to_string())
        };
        assert_eq!(start(&[]), Ok(Position::Group));
        assert_eq!(start(&[("scan.startup.mode", "latest-offset")]), Ok(Position::Latest));
        assert!(start(&[("scan.startup.mode", "timestamp")]).unwrap_err().contains("scan.startup.timestamp-millis"));
        let at = [("scan.startup.mode", "timestamp"), ("scan.startup.timestamp-millis", "1700000000000")];
        assert_eq!(start(&at), Ok(Position::Time(1_700_000_000_000)));
        let specific =
            |offsets| start(&[("scan.startup.mode", "specific-offsets"), ("scan.startup.specific-offsets", offsets)]);
        assert_eq!(
            specific("partition:0,offset:42;partition:1,offset:300"),
            Ok(Position::Offsets([(0, 42), (1, 300)].into()))
        );
        assert!(
            specific("partition:0").is_err() && specific("").is_err() && specific("partition:0,offset:-1").is_err()
        );
        assert_eq!(end(&table(&[("topic", "t")])).unwrap(), None);
        let upserts = ConnectorSpec { kind: UPSERT_KIND, ..table(&[("topic", "t")]) };
        assert_eq!(super::start(&upserts).unwrap(), Position::Earliest);
    }
}
