//! What planning needs to know of `print`.

use weir_types::changelog::Takes;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, OptionKind, OptionSpec, Partitions};
use weir_types::graph::ConnectorSpec;

/// Prints rows.
pub const KIND: ConnectorKind = ConnectorKind::new(&Print);

struct Print;

/// The option with what stands before every row.
pub const IDENTIFIER: &str = "print-identifier";

static PRINT: Descriptor = Descriptor {
    sink: true,
    partitions: Partitions::Ignored,
    ..Descriptor::new(
        "print",
        &[OptionSpec::optional(IDENTIFIER, OptionKind::Text, "a prefix printed before every row")],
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
