//! Tables whose connector or format Weir does not support.
//!
//! Flink resolves both only when a job uses the table, so a file of shared declarations may name unavailable ones. Such
//! a table gets a placeholder connector: it can be described, altered and used in views, but a job that uses it is
//! rejected.

use std::collections::BTreeMap;

use weir_types::access::Secret;
use weir_types::changelog::Takes;
use weir_types::connector::{Connector, ConnectorKind, Descriptor, Partitions};
use weir_types::graph::ConnectorSpec;

use crate::syntax::TableOption;

pub(super) const KIND: ConnectorKind = ConnectorKind::new(&Placeholder);

struct Placeholder;

static PLACEHOLDER: Descriptor = Descriptor {
    source: true,
    sink: true,
    lookup: true,
    partitions: Partitions::Ignored,
    ..Descriptor::new("unavailable", &[], &[])
};

impl Connector for Placeholder {
    fn descriptor(&self) -> &'static Descriptor {
        &PLACEHOLDER
    }

    fn takes(&self, _table: &ConnectorSpec) -> Takes {
        Takes::All
    }
}

pub(super) fn placeholder() -> ConnectorSpec {
    ConnectorSpec { kind: KIND, options: BTreeMap::new() }
}

/// Returns whether the options name an unknown connector, or a format that their connector does not support.
pub(super) fn is_named_in(options: &[(TableOption, Secret)]) -> bool {
    let given = |key: &str| options.iter().find(|(option, _)| option.key == key).map(|(_, value)| value.reveal());
    let Some(name) = given("connector") else { return false };
    let Some(kind) = weir_connector_kinds::nameable().find(|kind| kind.as_str() == name) else { return true };
    let formats = kind.descriptor().formats;
    let is_unknown = |name: &str| formats.iter().all(|format| !format.name.eq_ignore_ascii_case(name));
    !formats.is_empty() && ["format", "value.format", "key.format"].into_iter().filter_map(given).any(is_unknown)
}
