//! What tests and measurements of several crates share. Never a dependency of anything else.

pub mod configuration;
pub mod disk;
pub mod issuer;
pub mod kafka;
pub mod network;
pub mod port;
pub mod programs;
pub mod registry;
