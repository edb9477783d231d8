//! Compares every format, cast, operator and function of the registry with a real PostgreSQL server.
//!
//! The calls are generated from the registry, so a new definition is covered as soon as its parameters have samples.
//! `ORACLE_ONLY=name,name` selects functions, operators or types, and `ORACLE_CALLS` sets the calls for each overload.

#![cfg(test)]

mod calls;
mod formats;
mod json;
mod numbers;
mod oracle;
mod patterns;
mod samples;
mod times;
