//! End-to-end tests of SQL scripts, both in one process and across processes that are killed.

mod batch_mode;
mod beyond_memory;
mod change_events;
mod changelog_functions;
mod computed;
mod conflicts;
mod declarations;
mod edges;
mod firsts;
mod function_reference;
mod generated;
mod large_lookups;
mod moves;
mod nexmark;
mod processes;
mod row_filters;
mod scripts;
mod settled;
mod statements;
mod tables;
mod tpc;
mod unaligned;
mod versions;
mod volatile;
mod watermarks;
mod zones;
