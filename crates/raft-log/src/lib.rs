//! A Raft group that runs a replicated state machine. This is the only crate that uses raft-rs, and its public types do
//! not expose raft-rs.
//!
//! A proposal is durable on a majority before it is applied. It is applied once, in the same order on every member. A
//! group with one member elects that member at startup and gives the same guarantees with a single disk. Adding members
//! later changes nothing for the users of the group.
//!
//! Start reading at [`Node::start`]. `member.rs` has the main logic, `ready.rs` defines the order of persisting,
//! sending and applying, and `wal.rs` handles damaged logs. `weir-simulation` runs whole groups of these same members
//! on a faulty network and faulty disks.

mod disk;
mod driver;
mod error;
mod files;
mod logger;
mod machine;
mod member;
mod membership;
mod node;
mod proposals;
mod pulse;
mod ready;
mod screen;
mod store;
mod transfer;
mod wal;
mod wire;

pub use error::{Error, Result};
pub use machine::{Alone, Command, StateMachine, Transport};
pub use node::{Config, MemberChange, MemberStatus, Node, NodeId, Role, Status};
pub use screen::sender;

/// The member logic without its thread, and its file system interface. The caller controls the timing of all events, so
/// the simulation can run the same code as [`Node`].
pub mod stepwise {
    pub use crate::files::{Files, OpenFile};
    pub use crate::member::{Member, Reply, Request, Shared};
}
