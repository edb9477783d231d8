//! Planning support for the `print` connector.

use weir_types::changelog::Takes;
use weir_types::connector::OptionEffect::Operation;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, OptionKind, OptionSpec, Partitions, SinkStorage};
use weir_types::graph::ConnectorSpec;

/// The `print` connector.
pub const KIND: ConnectorKind = ConnectorKind::new(&Print);

struct Print;

/// The option for a prefix that is printed before every row.
pub const IDENTIFIER: &str = "print-identifier";

static PRINT: Descriptor = Descriptor {
    sink: true,
    storage: SinkStorage::Displayed,
    partitions: Partitions::Ignored,
    ..Descriptor::new(
        "print",
        &[
            OptionSpec::optional(IDENTIFIER, OptionKind::Text, "a prefix printed before every row").affects(Operation),
            OptionSpec::optional("sink.parallelism", OptionKind::Integer, "the maximum number of printing subtasks")
                .affects(Operation),
        ],
        &[],
    )
};

impl Connector for Print {
    fn descriptor(&self) -> &'static Descriptor {
        &PRINT
    }

    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::All
    }
}
