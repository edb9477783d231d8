//! The state of a session on which the results of functions depend.

use std::sync::Arc;

use crate::time::{TimeZone, Timestamp};
use crate::{Result, Scalar};

/// The output format of intervals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are the values of the setting `IntervalStyle`")]
pub enum IntervalStyle {
    #[default]
    Postgres,
    PostgresVerbose,
    SqlStandard,
    Iso8601,
}

/// Translates the values of `regclass` and the other aliases of `oid`.
pub trait ObjectNames: Send + Sync {
    /// Returns the id of the object with a name, which may be quoted and qualified.
    fn oid(&self, alias: Scalar, name: &str) -> Result<u32>;

    /// Returns the name of an object, if it exists.
    fn name(&self, alias: Scalar, oid: u32) -> Option<String>;
}

/// The settings and the times of one statement. The default is UTC, at the Unix epoch.
#[derive(Clone, Default)]
pub struct Context {
    /// The session's time zone.
    pub time_zone: TimeZone,
    /// The session's format of intervals.
    pub interval_style: IntervalStyle,
    /// The result of `now()`.
    pub transaction_time: Timestamp,
    /// The result of `statement_timestamp()`.
    pub statement_time: Timestamp,
    /// The session's objects. Without them, object ids are read and written as numbers.
    pub objects: Option<Arc<dyn ObjectNames>>,
}
