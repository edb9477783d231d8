//! Tests that job output is exact, for windows, updating queries, real data and transactional sinks.

mod buckets;
mod commits;
mod exactly_once;
mod kafka;
mod kafka_sources;
mod new_files;
mod parquet;
mod patterns;
mod real_data;
mod small_jobs;
mod transactions;
mod updating;
mod windows;
