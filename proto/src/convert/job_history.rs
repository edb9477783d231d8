//! Converts the versions of a job for clients.

use weir_types::version::ScriptVersion;

use crate::pb::client::v1 as client;

impl From<ScriptVersion> for client::JobVersion {
    fn from(ScriptVersion { info, sql, overrides }: ScriptVersion) -> Self {
        Self {
            number: info.number,
            cause: info.cause.as_str().to_owned(),
            since_ms: info.since.map_or(0, |at| at.0),
            sql,
            options: overrides,
            partial: Vec::new(),
            warnings: Vec::new(),
        }
    }
}
