//! The HTTP sink and the HTTP lookup table.
//!
//! Both fill the table's [templates](weir_connector_kinds::http::Template) with the values of a row, and send the result
//! through a [`client::ServiceClient`], which handles the login, redirects and retries.

mod client;
mod connections;
mod delivery;
mod login;
mod lookup;
mod queue;
mod request;
mod responses;
mod sink;
#[cfg(test)]
mod tests;

use weir_dataflow::lookup::{LookupClient, LookupContext};
use weir_dataflow::sink::{Sink, SinkContext};
use weir_types::connector::Refusal;
use weir_types::{Error, Result};

use crate::Runtime;

/// The runtime of the sink connectors.
pub(crate) struct HttpSinks;

impl Runtime for HttpSinks {
    fn sink(&self, context: &SinkContext) -> Result<Box<dyn Sink>> {
        Ok(Box::new(sink::HttpSink::new(context)?))
    }
}

/// The runtime of the lookup connectors.
pub(crate) struct HttpLookups;

impl Runtime for HttpLookups {
    fn lookup_client(&self, context: LookupContext) -> Result<Option<Box<dyn LookupClient>>> {
        Ok(Some(Box::new(lookup::HttpLookup::new(context)?)))
    }
}

/// Converts the rejection of an option whose value the planner could not see, because it is a secret.
fn refused(refusal: Refusal) -> Error {
    let mut error = *refusal.error;
    if let Some(option) = refusal.option {
        error.message = format!("option '{option}': {}", error.message);
    }
    error
}

fn internal(cause: impl ToString) -> Error {
    Error::internal("could not process the rows of an HTTP table").with_detail(cause.to_string())
}
