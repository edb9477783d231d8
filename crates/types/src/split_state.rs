//! Connector-defined state that is stored with the position of a split. The engine never interprets it.

use serde::{Deserialize, Serialize};

use crate::{Code, Error, Result};

/// The bytes that a source needs besides an offset to resume a split, such as a cursor or the last key of a table scan.
///
/// The state follows its split through snapshots, restores and changes of parallelism. A connector must be able to read
/// the state that its earlier releases wrote. Manifests store it in hexadecimal, so it must not contain secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SplitState(Box<[u8]>);

impl SplitState {
    /// The maximum size. The positions of all splits of a job must fit into one entry of the replicated log.
    pub const BYTES_MAX: usize = 1024;
    /// The maximum size for a source that has only one split.
    pub const ONLY_SPLIT_BYTES_MAX: usize = 32 << 10;

    /// Creates the state of a split.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` for more than [`SplitState::BYTES_MAX`] bytes.
    pub fn new(bytes: &[u8]) -> Result<Self> {
        Self::within(bytes, Self::BYTES_MAX)
    }

    /// Creates the state of a source's only split.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` for more than [`SplitState::ONLY_SPLIT_BYTES_MAX`] bytes.
    pub fn of_only_split(bytes: &[u8]) -> Result<Self> {
        Self::within(bytes, Self::ONLY_SPLIT_BYTES_MAX)
    }

    fn within(bytes: &[u8], limit: usize) -> Result<Self> {
        if bytes.len() > limit {
            let message = format!("the state of a split has {} bytes, but the limit is {limit}", bytes.len());
            return Err(Error::new(Code::ResourceExhausted, message));
        }
        Ok(Self(bytes.into()))
    }

    /// Decodes state that a node has already checked. The replay of a log entry must not depend on the current limit.
    pub fn from_wire(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Returns the bytes that the connector stored.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the connector stored nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<SplitState> for String {
    fn from(state: SplitState) -> Self {
        state.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl TryFrom<String> for SplitState {
    type Error = Error;

    fn try_from(hex: String) -> Result<Self> {
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok();
        let bytes: Option<Vec<u8>> = hex.as_bytes().chunks(2).map(byte).collect();
        Self::of_only_split(&bytes.ok_or_else(|| Error::new(Code::Corrupt, "the state of a split is not hexadecimal"))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::SplitPosition;

    #[test]
    fn state_is_stored_in_hexadecimal_and_omitted_if_empty() {
        for (context, state) in [(r#"{"epoch":3}"#, &[][..]), (r#"{"state":"00ff1a"}"#, &[0, 255, 26])] {
            let json = format!(
                r#"{{"split":"a","offset":5,"end":null,"watermark_ms":7,"finished":false,"context":{context}}}"#
            );
            let position: SplitPosition = serde_json::from_str(&json).unwrap();
            assert_eq!(position.context.state.as_bytes(), state);
            assert_eq!(serde_json::to_string(&position).unwrap(), json);
        }
    }

    #[test]
    fn oversized_and_malformed_state_is_rejected() {
        let parse = |hex: &str| SplitState::try_from(hex.to_owned()).map(drop).map_err(|error| error.code);
        assert_eq!(parse(&"00".repeat(SplitState::ONLY_SPLIT_BYTES_MAX)), Ok(()));
        assert_eq!(parse(&"00".repeat(SplitState::ONLY_SPLIT_BYTES_MAX + 1)), Err(Code::ResourceExhausted));
        assert_eq!(SplitState::new(&[0; SplitState::BYTES_MAX + 1]).unwrap_err().code, Code::ResourceExhausted);
        assert_eq!(["0", "+1", "ä"].map(parse), [Err(Code::Corrupt); 3]);
    }
}
