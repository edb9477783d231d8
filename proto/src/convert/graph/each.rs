//! Converts the specs of lookup joins and `UNNEST`, which join each row with rows found for that row alone.

use weir_types::graph::{AssignedWindows, LookupJoinSpec, UnnestSpec, WindowSpec};
use weir_types::{Error, Result};

use super::{column, columns, indices, required, schema_from_wire, schema_to_wire};
use crate::pb::graph::v1 as pb;

impl From<&LookupJoinSpec> for pb::LookupJoin {
    fn from(spec: &LookupJoinSpec) -> Self {
        let LookupJoinSpec { table, scanned, calc, schema, keys, primary_key, outer, input_columns, table_columns } =
            spec;
        let (input_keys, table_keys): (Vec<usize>, Vec<usize>) = keys.iter().copied().unzip();
        Self {
            table: Some(table.into()),
            scanned_json: schema_to_wire(scanned),
            calc: Some(calc.into()),
            schema_json: schema_to_wire(schema),
            input_keys: columns(&input_keys),
            table_keys: columns(&table_keys),
            primary_key: columns(primary_key),
            outer: *outer,
            input_columns: columns(input_columns),
            table_columns: columns(table_columns),
        }
    }
}

impl TryFrom<pb::LookupJoin> for LookupJoinSpec {
    type Error = Error;

    fn try_from(spec: pb::LookupJoin) -> Result<Self> {
        let pb::LookupJoin {
            table,
            scanned_json,
            calc,
            schema_json,
            input_keys,
            table_keys,
            primary_key,
            outer,
            input_columns,
            table_columns,
        } = spec;
        if input_keys.len() != table_keys.len() {
            return Err(Error::invalid("the two sides of a lookup join have different numbers of key columns"));
        }
        Ok(Self {
            table: required(table, "lookup table")?.try_into()?,
            scanned: schema_from_wire(&scanned_json)?,
            calc: required(calc, "projection of a lookup table")?.into(),
            schema: schema_from_wire(&schema_json)?,
            keys: indices(input_keys).into_iter().zip(indices(table_keys)).collect(),
            primary_key: indices(primary_key),
            outer,
            input_columns: indices(input_columns),
            table_columns: indices(table_columns),
        })
    }
}

impl From<&UnnestSpec> for pb::Unnest {
    fn from(spec: &UnnestSpec) -> Self {
        let UnnestSpec { column: of, outer, input_columns, element_columns, condition, windows } = spec;
        Self {
            column: column(*of),
            outer: *outer,
            input_columns: columns(input_columns),
            element_columns: columns(element_columns),
            condition: condition.as_ref().map(Into::into),
            windows: windows.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<pb::Unnest> for UnnestSpec {
    type Error = Error;

    fn try_from(spec: pb::Unnest) -> Result<Self> {
        let pb::Unnest { column, outer, input_columns, element_columns, condition, windows } = spec;
        Ok(Self {
            column: column as usize,
            outer,
            input_columns: indices(input_columns),
            element_columns: indices(element_columns),
            condition: condition.map(Into::into),
            windows: windows.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&AssignedWindows> for pb::AssignedWindows {
    fn from(assigned: &AssignedWindows) -> Self {
        use pb::assigned_windows::Window;
        let AssignedWindows { window, former_windows } = assigned;
        let window = match *window {
            WindowSpec::Tumble { size_ms, offset_ms } => Some(Window::Tumble(pb::Tumble { size_ms, offset_ms })),
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => {
                Some(Window::Hop(pb::Hop { size_ms, slide_ms, offset_ms }))
            }
            WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                Some(Window::Cumulate(pb::Cumulate { size_ms, step_ms, offset_ms }))
            }
            WindowSpec::Session { .. } => None,
        };
        Self { window, former_windows: former_windows.iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::AssignedWindows> for AssignedWindows {
    type Error = Error;

    fn try_from(assigned: pb::AssignedWindows) -> Result<Self> {
        use pb::assigned_windows::Window;
        let pb::AssignedWindows { window, former_windows } = assigned;
        let window = match required(window, "assigned window")? {
            Window::Tumble(pb::Tumble { size_ms, offset_ms }) => WindowSpec::Tumble { size_ms, offset_ms },
            Window::Hop(pb::Hop { size_ms, slide_ms, offset_ms }) => WindowSpec::Hop { size_ms, slide_ms, offset_ms },
            Window::Cumulate(pb::Cumulate { size_ms, step_ms, offset_ms }) => {
                WindowSpec::Cumulate { size_ms, step_ms, offset_ms }
            }
        };
        Ok(Self { window, former_windows: former_windows.into_iter().map(TryInto::try_into).collect::<Result<_>>()? })
    }
}
