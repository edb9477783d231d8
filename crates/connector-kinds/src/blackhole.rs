//! The planning-time description of the `blackhole` connector.

use weir_types::changelog::Takes;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, Partitions, SinkStorage};
use weir_types::graph::ConnectorSpec;

/// Counts rows and drops them.
pub const KIND: ConnectorKind = ConnectorKind::new(&Blackhole);

struct Blackhole;

static BLACKHOLE: Descriptor = Descriptor {
    sink: true,
    storage: SinkStorage::Discarded,
    partitions: Partitions::Ignored,
    ..Descriptor::new("blackhole", &[], &[])
};

impl Connector for Blackhole {
    fn descriptor(&self) -> &'static Descriptor {
        &BLACKHOLE
    }

    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::AllButUpdateBefore
    }
}
