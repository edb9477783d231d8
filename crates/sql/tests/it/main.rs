//! Tests of the planner through its public interface: scripts in, job graphs and errors out.

#[cfg(test)]
mod advice;
#[cfg(test)]
mod costs;
#[cfg(test)]
mod declarations;
#[cfg(test)]
mod early_aggregation;
#[cfg(test)]
mod errors;
#[cfg(test)]
mod expressions;
#[cfg(test)]
mod joins;
#[cfg(test)]
mod limits;
#[cfg(test)]
mod materialized;
#[cfg(test)]
#[cfg(test)]
mod pinned_uids;
#[cfg(test)]
mod plans;
#[cfg(test)]
mod ranks;
#[cfg(test)]
mod scripts;
#[cfg(test)]
mod table_groups;
#[cfg(test)]
mod uids;
#[cfg(test)]
mod user_functions;
#[cfg(test)]
mod views;
#[cfg(test)]
mod windows;
