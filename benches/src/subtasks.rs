//! Fetches the current counters of a TaskManager's subtasks.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;

/// A subtask as reported by `/subtasks`.
#[derive(Debug, Deserialize)]
pub struct Subtask {
    /// Its id, which is another one in each attempt.
    pub subtask: String,
    /// Its operators.
    pub name: String,
    /// `RUNNING`, and so on.
    pub state: String,
    /// Rows that came in.
    pub rows_in: u64,
    /// Rows that went out.
    pub rows_out: u64,
    /// Bytes of state in memory.
    pub state_bytes: u64,
    /// Bytes of state on disk.
    #[serde(default)]
    pub disk_bytes: u64,
    /// The number of keys for which the disk was read.
    #[serde(default)]
    pub disk_misses: u64,
}

/// Returns the subtasks of the TaskManager at this HTTP address.
///
/// # Errors
/// If it does not respond.
pub fn subtasks(address: &str) -> Result<Vec<Subtask>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(stream, "GET /subtasks HTTP/1.0\r\nhost: {address}\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (_, body) = answer.split_once("\r\n\r\n").context("an answer without a body")?;
    Ok(serde_json::from_str(body)?)
}
