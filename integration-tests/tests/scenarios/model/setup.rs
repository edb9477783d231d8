//! The dimensions in which jobs differ, and the combinations for which the oracle can predict the output.
//!
//! A dimension is an enum in `choices!` and a field in `setup!`. Generation, shrinking and coverage follow from these.
//! A value with the weight 0 is never drawn, and is used by edits or by the conformance suite.

use serde::{Deserialize, Serialize};

use super::choice::{Choice, choices, generator, is_default};

choices! {
    /// The connector of the tables `a` and `b`.
    Source {
        Stream: 5,
        /// The changes of tables that Iceberg's Java library writes with equality deletes.
        Iceberg: 1,
        /// A monitored directory.
        Directory: 4,
        Kafka: 2,
        /// A stream of Debezium events.
        ChangeStream: 2,
        PostgresCdc: 4,
        MySqlCdc: 2,
        UpsertKafka: 1,
        /// A monitored directory in S3.
        Bucket: 1,
    }
    Layout {
        OnePartition: 3,
        /// Three partitions, or three files at a time, of very different sizes.
        UnevenPartitions: 6,
        FilePerRow: 2,
    }
    /// The operation that the query applies to its [`Input`].
    Operation {
        Select: 9,
        Group: 7,
        TopN: 3,
        Over: 2,
        EventTimeOver: 1,
        Tumble: 6,
        Hop: 1,
        Cumulate: 1,
        Session: 1,
        /// Results in event time, of which the sink's key keeps the last of each span of time. See [`Merged`].
        Latest: 3,
    }
    /// The operator whose results [`Operation::Latest`] merges.
    Merged { Over: 1, WindowTopN: 1, WindowJoin: 1, }
    /// A relation over the tables. Neighbours differ by a small edit.
    Input {
        Table: 10,
        Projection: 1,
        Union: 2,
        Join: 1,
        SwappedJoin: 1,
        FilteredJoin: 1,
        LeftJoin: 1,
        RightJoin: 1,
        AntiJoin: 1,
        Latest: 1,
        LatestTwo: 1,
        Aggregate: 1,
        IntervalJoin: 2,
        LeftIntervalJoin: 2,
        TemporalJoin: 4,
        /// A lookup join with a constant table. See [`Lookups`].
        Lookup: 2,
        /// A regular join with a scan of that table.
        ScanJoin: 1,
    }
    /// Whether the result is aggregated once more.
    Summary { No: 4, Yes: 1, }
    Function { None: 4, Python: 1, }
    /// With `Python`, user-defined aggregates replace most built-in ones.
    Aggregates { BuiltIn: 5, Python: 1, }
    SinkMode { Changelog: 1, Upsert: 3, Append: 5, }
    Sink { Stream: 4, Directory: 3, Iceberg: 1, Kafka: 2, Postgres: 4, MySql: 1, UpsertKafka: 1, Search: 2, Bucket: 1, Http: 0, }
    /// With `Spanning`, a part file continues across checkpoints. With `Compacted`, one subtask writes all files.
    PartFiles { PerCheckpoint: 1, Spanning: 2, Compacted: 1, }
    Delivery { ExactlyOnce: 3, AtLeastOnce: 1, }
    Parallelism { One: 1, Two: 1, Three: 1, }
    Ending { Drain: 2, Cancel: 1, }
    /// With `Growing`, the tables have one partition until the job's first feed.
    Partitions { Fixed: 1, Growing: 2, }
    /// With `Default`, all of the following dimensions have their default too.
    Settings { Default: 1, Custom: 1, }
    Interval { Default: 1, Short: 3, }
    Barriers { Aligned: 1, Unaligned: 1, }
    Checkpoints { Incremental: 3, Full: 1, }
    Memory { Default: 1, Spilling: 1, }
    MiniBatches { Automatic: 3, Fixed: 1, }
    Ttl { None: 3, Week: 1, Month: 0, }
    Restarts { Unlimited: 5, One: 1, }
    Watermarks {
        Default: 1,
        MaxDrift: 1,
        /// The last rows reach one partition only, so that the others must become idle.
        IdleTimeout: 1,
    }
    /// With `DeadLetters`, the table `a` also receives malformed records and rows on which an expression fails.
    BadInput { None: 1, DeadLetters: 1, }
    /// With `Rejected`, the database's table has a check that some results violate, and these become dead letters.
    BadOutput { None: 1, Rejected: 1, }
    /// With `Yes`, the job also keeps its results in a materialized table, which must have the rows of its sinks.
    /// At the end, a second job reads that table.
    Materialized { No: 2, Yes: 1, }
    /// With `Yes`, a longer window keeps the last values of the windows that [`Operation::Latest`] merges.
    Rollup { No: 1, Yes: 1, }
    /// With `Distinct`, the query reads the distinct rows of the first table, whose duplicates refresh the TTL of its state.
    Duplicates { Kept: 1, Distinct: 2, }
    /// With `Merging`, the sink's key merges the keys of an aggregation or a deduplication, and keeps the last change.
    SinkKey { Unique: 1, Merging: 3, }
    /// The condition of an inner join or of `NOT EXISTS`. With `Alternatives`, it is an `OR` of equalities.
    Condition { Equality: 1, Inequality: 1, Alternatives: 1, }
    /// With `Mixed`, the aggregates keep strings, decimals, floats and lists, from which they compute the same integers.
    Arguments { Integers: 2, Mixed: 1, }
    /// With `Pattern`, `MATCH_RECOGNIZE` replaces the frame of [`Operation::EventTimeOver`].
    Sequence { Frame: 1, Pattern: 1, }
    /// With `Long`, the frames of `OVER` have about 300 rows, and with `Unbounded` all earlier rows. Both kinds have percentiles.
    Frames { Short: 2, Long: 1, Unbounded: 1, }
    /// With `Rising` and `Scattered`, a Top-N keeps about 60 dense ranks of tied values that arrive in this order.
    Ranks { RowNumbers: 2, Rising: 1, Scattered: 1, }
    /// With `Large`, a result depends on so many rows of its key that most of them can stay on disk. A Top-N keeps about 150 rows,
    /// and a match or a frame of Python aggregates in event time has hundreds. Another frame is the whole partition.
    Extent { Small: 1, Large: 1, }
    /// With `RoundTrip`, the results pass through `TO_CHANGELOG` and `FROM_CHANGELOG`.
    Conversion { None: 4, RoundTrip: 1, }
    /// The format of the Kafka topics that have plain rows. All but `Json` use a schema registry.
    Encoding { Json: 2, JsonSchema: 1, Protobuf: 1, }
    /// The system that has the table of [`Input::Lookup`].
    Lookups { Database: 1, Http: 1, }
    /// With `BeforeJoin`, the rows of [`Input::ScanJoin`] are aggregated before the join if the calls allow it.
    Aggregation { AsWritten: 1, BeforeJoin: 2, }
}

macro_rules! setup {
    ($($field:ident: $dimension:ty,)+) => {
        /// One value of each dimension.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(crate) struct Setup {
            $(#[serde(skip_serializing_if = "is_default")] pub(crate) $field: $dimension,)+
        }

        impl Setup {
            /// Draws the dimensions in order. The default of each must be valid with all values of the earlier ones.
            pub(crate) fn generate(seed: u64) -> Self {
                let mut setup = Self::default();
                $(
                    let random = &mut generator(seed, stringify!($field));
                    let mut draws = std::iter::repeat_with(|| Self { $field: Choice::draw(random), ..setup });
                    setup = draws.find(Self::is_valid).expect("an endless sequence");
                )+
                setup
            }

            /// Returns the valid setups in which one more dimension has its default.
            pub(crate) fn simplifications(&self) -> impl Iterator<Item = Self> {
                let all = [$(Self { $field: Default::default(), ..*self },)+];
                all.into_iter().rev().filter(move |simpler| simpler != self && simpler.is_valid())
            }

            pub(crate) fn features(&self) -> Vec<String> {
                vec![$(format!("{}={:?}", stringify!($field), self.$field),)+]
            }
        }
    };
}

setup! {
    source: Source,
    layout: Layout,
    operation: Operation,
    merged: Merged,
    input: Input,
    summary: Summary,
    function: Function,
    aggregates: Aggregates,
    sink_mode: SinkMode,
    delivery: Delivery,
    sink: Sink,
    parallelism: Parallelism,
    ending: Ending,
    partitions: Partitions,
    settings: Settings,
    interval: Interval,
    part_files: PartFiles,
    barriers: Barriers,
    checkpoints: Checkpoints,
    memory: Memory,
    ttl: Ttl,
    restarts: Restarts,
    watermarks: Watermarks,
    bad_input: BadInput,
    bad_output: BadOutput,
    materialized: Materialized,
    mini_batches: MiniBatches,
    rollup: Rollup,
    duplicates: Duplicates,
    sink_key: SinkKey,
    condition: Condition,
    arguments: Arguments,
    sequence: Sequence,
    frames: Frames,
    ranks: Ranks,
    extent: Extent,
    conversion: Conversion,
    encoding: Encoding,
    lookups: Lookups,
    aggregation: Aggregation,
}

impl Setup {
    pub(crate) fn is_valid(&self) -> bool {
        let layout_fits = match self.layout {
            Layout::OnePartition => true,
            Layout::UnevenPartitions => {
                !self.source.is_database() && !matches!(self.source, Source::Bucket | Source::Iceberg)
            }
            Layout::FilePerRow => self.source == Source::Directory,
        };
        let input_fits = match self.operation {
            _ if self.merged != Merged::Over
                && (self.operation, self.aggregates) != (Operation::Latest, Aggregates::BuiltIn) =>
            {
                false
            }
            Operation::Select | Operation::TopN if self.aggregates == Aggregates::Python => false,
            Operation::Select => true,
            Operation::Group | Operation::TopN | Operation::Over => !self.input.uses_event_time(),
            Operation::EventTimeOver => self.input.has_event_time() && self.input.has_unique_ids(),
            Operation::Latest => {
                // Only a single subtask orders the results of different keys of an `OVER`.
                let is_ordered = self.merged != Merged::Over || is_default(&self.parallelism);
                (self.input.has_event_time() && self.input.has_unique_ids() && !self.source.has_updates())
                    && (is_ordered && is_default(&(self.summary, self.materialized)))
            }
            _ => self.input.has_event_time(),
        };
        let sink_fits = match self.sink_mode {
            SinkMode::Changelog => matches!(self.sink, Sink::Stream | Sink::Kafka),
            SinkMode::Upsert => self.has_key() && !matches!(self.sink, Sink::Directory | Sink::Bucket | Sink::Kafka),
            SinkMode::Append => self.is_append_only() && self.sink != Sink::UpsertKafka,
        };
        let delivery_fits = match self.sink {
            Sink::Directory => {
                self.delivery == Delivery::ExactlyOnce
                    && (self.part_files != PartFiles::Spanning || self.interval == Interval::Short)
            }
            Sink::Bucket | Sink::Iceberg => self.delivery == Delivery::ExactlyOnce && is_default(&self.part_files),
            Sink::Search | Sink::Http => self.delivery == Delivery::AtLeastOnce && is_default(&self.part_files),
            _ => is_default(&self.part_files),
        };
        let settings = (self.interval, self.barriers, self.checkpoints, self.memory, self.ttl, self.restarts);
        let has_defaults = is_default(&settings) && is_default(&(self.watermarks, self.bad_input, self.mini_batches));
        let may_aggregate_early = (self.settings, self.barriers, self.ttl)
            == (Settings::Custom, Barriers::Aligned, Ttl::None)
            && (self.input, self.operation) == (Input::ScanJoin, Operation::Group);
        let settings_fit = (self.settings == Settings::Custom || has_defaults)
            && (is_default(&self.aggregation) || may_aggregate_early);
        let can_grow = self.source == Source::Kafka && self.layout == Layout::UnevenPartitions;
        let time_fits = (self.partitions == Partitions::Fixed || can_grow)
            && (self.uses_event_time() || is_default(&(self.partitions, self.watermarks)));
        let bad_input_fits =
            self.bad_input == BadInput::None || !(self.source.has_updates() || self.source == Source::Bucket);
        let can_reject = matches!(self.sink, Sink::Postgres | Sink::MySql)
            && (self.sink_mode, self.delivery, self.settings)
                == (SinkMode::Append, Delivery::ExactlyOnce, Settings::Custom);
        let errors_fit = bad_input_fits && (self.bad_output == BadOutput::None || can_reject);
        // An append-only sink keeps the results of earlier versions, and a table needs aligned checkpoints.
        let table_fits = self.materialized == Materialized::No
            || (self.sink_mode != SinkMode::Append && self.barriers == Barriers::Aligned);
        let query_fits = input_fits
            && (self.rollup == Rollup::No || self.merged != Merged::Over)
            && (self.duplicates == Duplicates::Kept || self.can_read_distinct_rows())
            && (self.sink_key == SinkKey::Unique || self.has_ordered_changes())
            && (is_default(&self.condition)
                || matches!(self.input, Input::Join | Input::SwappedJoin | Input::AntiJoin))
            && (is_default(&self.arguments) || self.can_mix_arguments())
            && (is_default(&self.sequence) || self.can_match_pattern())
            && (is_default(&self.frames) || self.can_lengthen_frames())
            && (is_default(&self.ranks) || self.operation == Operation::TopN)
            && (is_default(&self.extent) || self.can_enlarge_extent())
            && (is_default(&self.conversion) || (self.sink_mode == SinkMode::Changelog && is_default(&self.ttl)));
        let has_plain_topic =
            self.source == Source::Kafka || (self.sink, self.sink_mode) == (Sink::Kafka, SinkMode::Append);
        let connectors_fit = (sink_fits && delivery_fits)
            && (is_default(&self.encoding) || (has_plain_topic && self.bad_input == BadInput::None))
            && (is_default(&self.lookups) || self.input == Input::Lookup);
        table_fits && layout_fits && query_fits && connectors_fit && settings_fit && time_fits && errors_fit
    }

    fn can_mix_arguments(&self) -> bool {
        !matches!(self.operation, Operation::Select | Operation::TopN)
            && is_default(&(self.aggregates, self.merged, self.sink_key))
    }

    fn can_lengthen_frames(&self) -> bool {
        matches!(self.operation, Operation::Over | Operation::EventTimeOver)
            && is_default(&(self.aggregates, self.arguments, self.sequence))
    }

    fn can_enlarge_extent(&self) -> bool {
        match self.operation {
            Operation::TopN => is_default(&self.ranks),
            Operation::EventTimeOver => !is_default(&(self.sequence, self.aggregates)),
            Operation::Over => is_default(&(self.aggregates, self.arguments, self.frames)),
            _ => false,
        }
    }

    fn can_match_pattern(&self) -> bool {
        self.operation == Operation::EventTimeOver
            && !self.source.has_updates()
            && is_default(&(self.aggregates, self.arguments))
    }

    /// Returns whether the query has a TTL, and needs none of the columns that distinct rows lack.
    fn can_read_distinct_rows(&self) -> bool {
        self.ttl != Ttl::None && !self.uses_event_time() && !matches!(self.input, Input::Union | Input::Lookup)
    }

    /// Returns whether the order of the first table's rows determines the order in which an upsert sink receives changes.
    fn has_ordered_changes(&self) -> bool {
        matches!((self.operation, self.input), (Operation::Group, Input::Table) | (Operation::Select, Input::Latest))
            && matches!(self.source, Source::Stream | Source::Kafka)
            && self.sink_mode == SinkMode::Upsert
            && is_default(&(
                self.layout,
                self.parallelism,
                self.summary,
                self.function,
                self.materialized,
                self.duplicates,
            ))
    }

    /// Returns whether the results wait for the watermark. Their first column is then a time.
    pub(crate) fn uses_event_time(&self) -> bool {
        self.operation.is_window() || self.operation.selects_in_event_time() || self.input.uses_event_time()
    }

    pub(crate) fn is_append_only(&self) -> bool {
        let keeps_rows = self.operation == Operation::Select || self.operation.selects_in_event_time();
        let has_updates = self.input.has_updates() || self.source.has_updates();
        self.summary == Summary::No && (self.operation.is_window() || (keeps_rows && !has_updates))
    }

    /// Returns whether the input is an append-only log, whose old records can be deleted once the job has read all of it.
    pub(crate) fn has_expiring_input(&self) -> bool {
        let reads_all_input = self.watermarks != Watermarks::MaxDrift && self.partitions == Partitions::Fixed;
        matches!(self.source, Source::Stream | Source::Kafka) && reads_all_input && self.input != Input::ScanJoin
    }

    /// Returns whether the offsets in a savepoint determine the output that the sinks have once the job has stopped.
    pub(crate) fn has_comparable_snapshots(&self) -> bool {
        matches!(self.source, Source::Stream | Source::ChangeStream | Source::Kafka | Source::UpsertKafka)
            && (self.delivery, self.bad_input) == (Delivery::ExactlyOnce, BadInput::None)
            && self.watermarks != Watermarks::IdleTimeout
            && self.input != Input::ScanJoin
    }

    pub(crate) fn uses_streams(&self) -> bool {
        matches!(self.source, Source::Stream | Source::ChangeStream)
            || self.sink == Sink::Stream
            || !is_default(&(self.bad_input, self.bad_output))
    }

    pub(crate) fn uses_postgres(&self) -> bool {
        self.source == Source::PostgresCdc || self.sink == Sink::Postgres || self.reads_constants_from_postgres()
    }

    pub(crate) fn reads_constants_from_postgres(&self) -> bool {
        self.input.reads_constants() && self.lookups == Lookups::Database
    }

    pub(crate) fn uses_http(&self) -> bool {
        self.sink == Sink::Http || !is_default(&(self.encoding, self.lookups))
    }

    /// Returns whether the sink's key merges several results, of which it keeps the last.
    pub(crate) fn keeps_last_results(&self) -> bool {
        self.operation == Operation::Latest && self.sink_mode == SinkMode::Upsert && self.rollup == Rollup::No
    }

    /// Returns whether the output is determined only at parallelism 1.
    pub(crate) fn needs_one_subtask(&self) -> bool {
        (self.keeps_last_results() && self.merged == Merged::Over) || self.sink_key == SinkKey::Merging
    }

    /// Returns whether the first column can be the key of a sink.
    fn has_key(&self) -> bool {
        let selects_ids = self.operation == Operation::Select && self.input.has_unique_ids();
        self.summary == Summary::Yes || matches!(self.operation, Operation::Group | Operation::Latest) || selects_ids
    }

    /// Returns whether an at-least-once sink ends up with exact rows even if the job repeats some of its output.
    pub(crate) fn is_idempotent(&self) -> bool {
        self.sink_mode == SinkMode::Upsert
    }
}

impl Source {
    pub(crate) fn is_database(self) -> bool {
        matches!(self, Self::PostgresCdc | Self::MySqlCdc)
    }

    pub(crate) fn has_updates(self) -> bool {
        self.is_database() || matches!(self, Self::ChangeStream | Self::UpsertKafka | Self::Iceberg)
    }

    pub(crate) fn has_key(self) -> bool {
        self.has_updates() && self != Self::ChangeStream
    }
}

impl Layout {
    pub(crate) fn partitions(self) -> usize {
        if self == Self::UnevenPartitions { 3 } else { 1 }
    }
}

impl Operation {
    fn selects_in_event_time(self) -> bool {
        matches!(self, Self::EventTimeOver | Self::Latest)
    }

    pub(crate) fn is_window(self) -> bool {
        matches!(self, Self::Tumble | Self::Hop | Self::Cumulate | Self::Session)
    }
}

impl Input {
    pub(crate) fn uses_event_time(self) -> bool {
        matches!(self, Self::IntervalJoin | Self::LeftIntervalJoin | Self::TemporalJoin)
    }

    pub(crate) fn is_stateless(self) -> bool {
        matches!(self, Self::Table | Self::Projection | Self::Union | Self::Lookup)
    }

    pub(crate) fn reads_both_tables(self) -> bool {
        !matches!(self, Self::Table | Self::Projection | Self::Latest | Self::LatestTwo | Self::Aggregate)
            && !self.reads_constants()
    }

    pub(crate) fn reads_constants(self) -> bool {
        matches!(self, Self::Lookup | Self::ScanJoin)
    }

    pub(crate) fn has_unique_ids(self) -> bool {
        !matches!(self, Self::IntervalJoin | Self::LeftIntervalJoin)
    }

    pub(crate) fn has_event_time(self) -> bool {
        self.is_stateless() || self.uses_event_time()
    }

    fn has_updates(self) -> bool {
        !self.has_event_time() && !matches!(self, Self::Join | Self::SwappedJoin | Self::FilteredJoin | Self::ScanJoin)
    }
}

impl Parallelism {
    pub(crate) fn argument(self) -> &'static str {
        match self {
            Self::One => "1",
            Self::Two => "2",
            Self::Three => "3",
        }
    }
}
