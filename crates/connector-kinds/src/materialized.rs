//! The planning-time description of the sink that stands for a materialized table. It discards its input, because the
//! operator before it has stored the rows.

use weir_types::changelog::Takes;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, Partitions, SinkStorage};
use weir_types::graph::ConnectorSpec;

/// The sink of a materialized table.
pub const KIND: ConnectorKind = ConnectorKind::new(&Materialized);

struct Materialized;

static MATERIALIZED: Descriptor = Descriptor {
    sink: true,
    storage: SinkStorage::Discarded,
    is_internal: true,
    is_materialized: true,
    partitions: Partitions::Ignored,
    ..Descriptor::new("materialized", &[], &[])
};

impl Connector for Materialized {
    fn descriptor(&self) -> &'static Descriptor {
        &MATERIALIZED
    }

    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::AllButUpdateBefore
    }
}
