//! Tests queries from their text to their rows, mostly by comparison with a real PostgreSQL server.

#![cfg(test)]

mod binding;
mod database;
mod generated;
mod indexed;
mod oracle;
mod plans;
mod resources;
