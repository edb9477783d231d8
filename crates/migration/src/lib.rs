//! Compares two versions of a job, and decides which state the new version can reuse. It performs no I/O.
//!
//! Both graphs are evaluated symbolically, from the sources to the sinks. The rows on an edge are described by the
//! source or stateful operator that produced them, the conditions that they have passed since, and a term for each
//! column. Equal terms have equal values, regardless of aliases, column order and the width of numeric types. A new
//! operator that can use the state of an old one describes its output with the old operator's terms, so the operators
//! downstream of it can match in turn.
//!
//! Invariant: state is kept or migrated only if the result is a state that the new version could have reached by
//! running from the start. Every difference that is not known to be harmless causes a rebuild, unless the caller
//! tolerates it. The state is then reported as partial.

mod comparison;
mod conditions;
mod continuity;
mod definition;
mod failed_rows;
mod groups;
mod layout;
mod matching;
mod replaced_inputs;
mod restored_tables;
mod retractions;
mod rows;
mod sink_columns;
mod stateless;
mod tables;
mod terms;
mod timing;

pub use comparison::{FilterScope, compare, compare_for_restore, compare_with_scope};
pub use continuity::{continued_tables, relocated, with_uid_aliases};
pub use restored_tables::{relocate_for_restore, unfilled_sinks};
pub use tables::{renamed_tables, without_secrets};
pub use timing::sink_timings;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod update_plans;
