//! What planning needs to know of the sink that brings the rows of a query to the client that waits for them.

use weir_types::changelog::Takes;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, OptionKind, OptionSpec, Partitions};
use weir_types::graph::ConnectorSpec;

/// Brings rows to a client.
pub const KIND: ConnectorKind = ConnectorKind::new(&Client);

struct Client;

/// The option with the name under which the client waits.
pub const QUERY: &str = "query";

static CLIENT: Descriptor = Descriptor {
    sink: true,
    is_internal: true,
    partitions: Partitions::Ignored,
    ..Descriptor::new(
        "client",
        &[OptionSpec::required(QUERY, OptionKind::Text, "the query that produces the rows")],
        &[],
    )
};

impl Connector for Client {
    fn descriptor(&self) -> &'static Descriptor {
        &CLIENT
    }

    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::All
    }
}
