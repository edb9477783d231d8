//! Tests replicated JobManager groups in which any member can fail, join or leave.

mod group_chaos;
mod group_clients;
mod group_exactly_once;
mod high_availability;
mod membership;
mod takeover;
