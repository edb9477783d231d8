//! Planning support for the internal single-row table.

use weir_types::Result;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, Generator, Replay};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;

use crate::generated::split;

/// A table of exactly one row, which is the input of VALUES and of SELECT without FROM.
pub const KIND: ConnectorKind = ConnectorKind::new(&SingleRow);

struct SingleRow;

static SINGLE_ROW: Descriptor =
    Descriptor { source: true, replay: Replay::ToOffset, is_internal: true, ..Descriptor::new("single-row", &[], &[]) };

impl Connector for SingleRow {
    fn descriptor(&self) -> &'static Descriptor {
        &SINGLE_ROW
    }

    fn rows_max(&self, _table: &ConnectorSpec) -> Option<u64> {
        Some(1)
    }

    fn generator(&self) -> Option<&dyn Generator> {
        Some(self)
    }
}

impl Generator for SingleRow {
    fn splits(&self, _table: &ConnectorSpec, _parallelism: Parallelism, _now: Millis) -> Result<Vec<SplitPosition>> {
        Ok(vec![split("row".to_owned(), Some(1))])
    }

    fn end(&self, _table: &ConnectorSpec, _split: &str) -> Result<Option<u64>> {
        Ok(Some(1))
    }
}
