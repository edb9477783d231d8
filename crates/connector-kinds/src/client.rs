//! The planning-time description of the sink that delivers query results to a waiting client.

use weir_types::changelog::Takes;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, OptionKind, OptionSpec, Partitions, SinkStorage};
use weir_types::graph::ConnectorSpec;

/// The sink that delivers rows to a client.
pub const KIND: ConnectorKind = ConnectorKind::new(&Client);

struct Client;

/// The option that identifies the query that the client is waiting for.
pub const QUERY: &str = "query";

static CLIENT: Descriptor = Descriptor {
    sink: true,
    storage: SinkStorage::Returned,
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
