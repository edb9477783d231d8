//! The conformance suite, which every connector passes: kills, a restore, a rescale, an update, a new address and
//! password, and an outage. The full size adds ten times the usual volume.

use std::collections::BTreeSet;

use weir_integration_tests::cluster::DEADLINE;
use weir_testkit::size::sized;

use crate::model::Scenario;
use crate::model::job::Edit;
use crate::model::query::Clauses;
use crate::model::setup::{Delivery, Operation, Parallelism, Setup, Sink, SinkMode, Source};
use crate::model::step::{Lag, Process, Step, Volume};
use crate::system::bounded::{self, BoundedSource};
use crate::system::run::run;
use crate::system::servers::Servers;

enum Subject {
    Source(Source),
    Sink(Sink, SinkMode, Delivery),
    /// A source with fixed contents. Its job also writes to the sinks that keep no rows.
    Bounded(BoundedSource),
}

/// Declares a test for each subject, and lists the connectors that the subjects use.
macro_rules! suite {
    ($($test:ident: $subject:expr => $connectors:expr,)+) => {
        const TESTED: &[&[&str]] = &[$(&$connectors,)+];
        $(
            #[test]
            fn $test() {
                check(&$subject);
            }
        )+
    };
}

suite! {
    stream_source_conforms: Subject::Source(Source::Stream) => ["stream-store"],
    directory_source_conforms: Subject::Source(Source::Directory) => ["filesystem"],
    bucket_source_conforms: Subject::Source(Source::Bucket) => ["filesystem"],
    kafka_source_conforms: Subject::Source(Source::Kafka) => ["kafka"],
    upsert_kafka_source_conforms: Subject::Source(Source::UpsertKafka) => ["upsert-kafka"],
    postgres_cdc_source_conforms: Subject::Source(Source::PostgresCdc) => ["postgres-cdc"],
    mysql_cdc_source_conforms: Subject::Source(Source::MySqlCdc) => ["mysql-cdc"],
    iceberg_source_conforms: Subject::Source(Source::Iceberg) => ["iceberg"],
    postgres_scan_conforms: Subject::Bounded(BoundedSource::PostgresScan) => ["jdbc"],
    mysql_scan_conforms: Subject::Bounded(BoundedSource::MySqlScan) => ["jdbc"],
    datagen_source_conforms: Subject::Bounded(BoundedSource::Datagen) => ["datagen", "print", "blackhole"],
    faker_source_conforms: Subject::Bounded(BoundedSource::Faker) => ["faker"],
    nexmark_source_conforms: Subject::Bounded(BoundedSource::Nexmark) => ["nexmark"],
    stream_sink_conforms: Subject::Sink(Sink::Stream, SinkMode::Append, Delivery::ExactlyOnce) => ["stream-store"],
    directory_sink_conforms: Subject::Sink(Sink::Directory, SinkMode::Append, Delivery::ExactlyOnce) => ["filesystem"],
    bucket_sink_conforms: Subject::Sink(Sink::Bucket, SinkMode::Append, Delivery::ExactlyOnce) => ["filesystem"],
    kafka_sink_conforms: Subject::Sink(Sink::Kafka, SinkMode::Append, Delivery::ExactlyOnce) => ["kafka"],
    upsert_kafka_sink_conforms: Subject::Sink(Sink::UpsertKafka, SinkMode::Upsert, Delivery::AtLeastOnce) => ["upsert-kafka"],
    postgres_sink_conforms: Subject::Sink(Sink::Postgres, SinkMode::Append, Delivery::ExactlyOnce) => ["jdbc"],
    postgres_upsert_sink_conforms: Subject::Sink(Sink::Postgres, SinkMode::Upsert, Delivery::AtLeastOnce) => ["jdbc"],
    mysql_sink_conforms: Subject::Sink(Sink::MySql, SinkMode::Upsert, Delivery::ExactlyOnce) => ["jdbc"],
    iceberg_sink_conforms: Subject::Sink(Sink::Iceberg, SinkMode::Append, Delivery::ExactlyOnce) => ["iceberg"],
    iceberg_upsert_sink_conforms: Subject::Sink(Sink::Iceberg, SinkMode::Upsert, Delivery::ExactlyOnce) => ["iceberg"],
    // These names share one implementation.
    search_sink_conforms: Subject::Sink(Sink::Search, SinkMode::Upsert, Delivery::AtLeastOnce)
        => ["opensearch-2", "opensearch", "elasticsearch-6", "elasticsearch-7", "elasticsearch-8"],
    http_sink_conforms: Subject::Sink(Sink::Http, SinkMode::Upsert, Delivery::AtLeastOnce) => ["http-async-sink", "http-sink"],
}

#[test]
fn every_connector_is_in_the_conformance_suite() {
    // A table that serves only lookups has neither positions nor output, which are what this suite checks.
    let kinds = weir_connector_kinds::nameable().filter(|kind| kind.descriptor().source || kind.descriptor().sink);
    let registered: BTreeSet<&str> = kinds.map(|kind| kind.as_str()).collect();
    assert_eq!(TESTED.concat().into_iter().collect::<BTreeSet<_>>(), registered);
}

fn check(subject: &Subject) {
    // An outage affects a whole server, so each test has its own.
    let Some(servers) = Servers::new() else { return };
    let (setup, items) = match *subject {
        // An update rebuilds the aggregate, for which the source is read again.
        Subject::Source(source) => (Setup { source, operation: Operation::Group, ..Setup::default() }, vec![0, 2, 5]),
        Subject::Sink(sink, sink_mode, delivery) => {
            let source = if sink_mode == SinkMode::Append { Source::Stream } else { Source::ChangeStream };
            (Setup { source, sink, sink_mode, delivery, ..Setup::default() }, vec![1, 2, 3])
        }
        Subject::Bounded(source) => return bounded::check(source, &servers).expect("a conforming source"),
    };
    let clauses = Clauses { items, ..Clauses::default() };
    let scenario = Scenario { seed: 1, setup, clauses, backlog: Volume::Medium, steps: steps() };
    assert!(setup.is_valid());
    if !Servers::can_run(&scenario) {
        return;
    }
    let outcome = run(&scenario, &servers, 3 * DEADLINE);
    assert!(outcome.failure.is_none() && outcome.rejections.is_empty(), "{outcome:#?}");
    let omitted: Vec<String> =
        steps().iter().flat_map(Step::features).filter(|step| !outcome.covered.contains(step)).collect();
    assert!(omitted.is_empty(), "{omitted:?}");
}

fn steps() -> Vec<Step> {
    let feed = |volume| Step::Feed(volume, Lag::None);
    vec![
        Step::Check,
        feed(Volume::Medium),
        Step::Kill(Process::AllTaskManagers),
        Step::Kill(Process::JobManager),
        Step::Restore(Parallelism::Two),
        feed(Volume::Medium),
        Step::Outage,
        Step::Check,
        // The second change invalidates the password that the first one has introduced.
        Step::ChangeAccess,
        Step::ChangeAccess,
        feed(sized(Volume::Medium, Volume::Huge)),
        Step::Kill(Process::FirstTaskManager),
        Step::Rescale(Parallelism::Three),
        Step::Check,
        Step::Update(vec![(Edit::AddFilter, 2)], None),
    ]
}
