//! The encoding of the handles by which sinks identify their prepared transactions.

use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_types::transaction::PreparedTransaction;
use weir_types::{Error, Result};

/// A connector's description of a prepared transaction. Snapshots store it as JSON, so later releases may only add fields.
pub trait Handle: Serialize + DeserializeOwned {
    /// Returns the string for [`PreparedTransaction::handle`].
    ///
    /// # Errors
    /// `INTERNAL` if the type cannot be written as JSON.
    fn encode(&self) -> Result<String> {
        serde_json::to_string(self)
            .map_err(|error| Error::internal("a transaction handle cannot be encoded").with_detail(error.to_string()))
    }

    /// Returns `None` if the handle has another form. Earlier releases stored only a description for some sinks.
    fn decode(transaction: &PreparedTransaction) -> Option<Self> {
        serde_json::from_str(&transaction.handle).ok()
    }
}
