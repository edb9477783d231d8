//! Converts the specs of sources, sinks and their connectors.

use std::collections::BTreeMap;

use weir_types::event_time::WatermarkLimits;
use weir_types::graph::{ConnectorSpec, PushedFilter, SinkSpec, SourceSpec, WatermarkSpec};
use weir_types::materialized::TableLineage;
use weir_types::{Error, Result};

use super::{column, columns, indices, required, schema_from_wire, schema_to_wire, unknown};
use crate::pb::graph::v1 as pb;

fn metadata_to_wire(metadata: &BTreeMap<usize, String>) -> BTreeMap<u32, String> {
    metadata.iter().map(|(index, key)| (column(*index), key.clone())).collect()
}

fn metadata_from_wire(metadata: BTreeMap<u32, String>) -> BTreeMap<usize, String> {
    metadata.into_iter().map(|(index, key)| (index as usize, key)).collect()
}

impl From<&ConnectorSpec> for pb::Connector {
    fn from(connector: &ConnectorSpec) -> Self {
        let ConnectorSpec { kind, options } = connector;
        Self { kind: kind.as_str().to_owned(), options: options.clone().into_iter().collect() }
    }
}

impl TryFrom<pb::Connector> for ConnectorSpec {
    type Error = Error;

    fn try_from(connector: pb::Connector) -> Result<Self> {
        let pb::Connector { kind, options } = connector;
        let kind = weir_connector_kinds::find(&kind).ok_or_else(|| unknown(&format!("connector {kind:?}")))?;
        Ok(Self { kind, options: options.into_iter().collect() })
    }
}

impl From<&SourceSpec> for pb::Source {
    fn from(source: &SourceSpec) -> Self {
        let SourceSpec {
            table,
            connector,
            scan_schema,
            metadata,
            pushed_filters,
            split_filter,
            calls,
            calc,
            watermark,
        } = source;
        Self {
            table: table.clone(),
            connector: Some(connector.into()),
            scan_schema_json: schema_to_wire(scan_schema),
            metadata: metadata_to_wire(metadata),
            pushed_filters: pushed_filters
                .iter()
                .map(|PushedFilter { column, values }| pb::PushedFilter {
                    column: column.clone(),
                    values: values.clone(),
                })
                .collect(),
            split_filter: split_filter.as_ref().map(Into::into),
            calls: calls.iter().map(Into::into).collect(),
            calc: calc.as_ref().map(Into::into),
            watermark: watermark.as_ref().map(Into::into),
        }
    }
}

impl From<&WatermarkSpec> for pb::Watermark {
    fn from(WatermarkSpec { column: index, expr, constant_delay_ms, limits }: &WatermarkSpec) -> Self {
        let WatermarkLimits {
            max_ahead_ms,
            alignment_group,
            max_drift_ms,
            update_interval_ms,
            idle_timeout_ms,
            max_lag_ms,
        } = limits.clone();
        Self {
            column: column(*index),
            expr: Some(expr.into()),
            constant_delay_ms: *constant_delay_ms,
            max_ahead_ms,
            alignment_group,
            max_drift_ms,
            update_interval_ms,
            idle_timeout_ms,
            max_lag_ms,
        }
    }
}

impl TryFrom<pb::Source> for SourceSpec {
    type Error = Error;

    fn try_from(source: pb::Source) -> Result<Self> {
        let pb::Source {
            table,
            connector,
            scan_schema_json,
            metadata,
            pushed_filters,
            split_filter,
            calls,
            calc,
            watermark,
        } = source;
        let watermark = match watermark {
            None => None,
            Some(pb::Watermark {
                column,
                expr,
                constant_delay_ms,
                max_ahead_ms,
                alignment_group,
                max_drift_ms,
                update_interval_ms,
                idle_timeout_ms,
                max_lag_ms,
            }) => Some(WatermarkSpec {
                column: column as usize,
                expr: required(expr, "watermark expression")?.into(),
                constant_delay_ms,
                limits: WatermarkLimits {
                    max_ahead_ms,
                    alignment_group,
                    max_drift_ms,
                    update_interval_ms,
                    idle_timeout_ms,
                    max_lag_ms,
                },
            }),
        };
        Ok(Self {
            table,
            connector: required(connector, "connector")?.try_into()?,
            scan_schema: schema_from_wire(&scan_schema_json)?,
            metadata: metadata_from_wire(metadata),
            pushed_filters: pushed_filters
                .into_iter()
                .map(|pb::PushedFilter { column, values }| PushedFilter { column, values })
                .collect(),
            split_filter: split_filter.map(Into::into),
            calls: calls.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            calc: calc.map(Into::into),
            watermark,
        })
    }
}

impl From<&SinkSpec> for pb::Sink {
    fn from(sink: &SinkSpec) -> Self {
        let SinkSpec { table, connector, metadata, primary_key, ignores_update_before, lineage } = sink;
        Self {
            table: table.clone(),
            connector: Some(connector.into()),
            metadata: metadata_to_wire(metadata),
            primary_key: columns(primary_key),
            ignores_update_before: *ignores_update_before,
            table_id: lineage.id.clone(),
            table_inputs: lineage.inputs.clone(),
            table_functions: lineage.functions.clone(),
            table_digest: lineage.digest,
        }
    }
}

impl TryFrom<pb::Sink> for SinkSpec {
    type Error = Error;

    fn try_from(sink: pb::Sink) -> Result<Self> {
        let pb::Sink {
            table,
            connector,
            metadata,
            primary_key,
            ignores_update_before,
            table_id,
            table_inputs,
            table_functions,
            table_digest,
        } = sink;
        Ok(Self {
            table,
            connector: required(connector, "connector")?.try_into()?,
            metadata: metadata_from_wire(metadata),
            primary_key: indices(primary_key),
            ignores_update_before,
            lineage: TableLineage {
                id: table_id,
                inputs: table_inputs,
                functions: table_functions,
                digest: table_digest,
            },
        })
    }
}
