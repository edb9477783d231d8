//! Tests that job output is exact, for windows, updating queries, real data and transactional sinks.

mod buckets;
mod changelog_functions;
mod commits;
mod compaction;
mod event_time;
mod exactly_once;
mod http;
mod kafka;
mod kafka_sources;
mod moved_sinks;
mod new_files;
mod parquet;
mod passing_time;
mod patterns;
mod postgres_cdc;
mod real_data;
mod schema_registry;
mod search;
mod small_jobs;
mod transactions;
mod updating;
mod windows;
