//! The planning-time description of the `faker` connector. Expressions are parsed and tested on sample values when a
//! table is declared.

mod expression;
mod times;
mod values;
mod words;

use weir_types::connector::OptionEffect::{Operation, Range};
use weir_types::connector::{
    Connector, ConnectorKind, Declared, DeclaredColumn, Descriptor, Generator, OptionKind, OptionSpec, Refusal,
};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Error, Result};

pub use self::expression::Expression;
pub use self::values::{Made, Values};
use crate::generated::{RowShare, check_row_bytes, rows_per_second};

/// The source that generates realistic-looking values.
pub const KIND: ConnectorKind = ConnectorKind::new(&Faker);

struct Faker;

static FAKER: Descriptor =
    Descriptor { source: true, projection_push_down: true, ..Descriptor::new("faker", OPTIONS, &[]) };

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::optional(
        "fields.#.expression",
        OptionKind::Text,
        "the expression that generates the values; required for every column",
    ),
    OptionSpec::optional("fields.#.null-rate", OptionKind::Text, "fraction of NULLs, from 0 to 1; default 0"),
    OptionSpec::optional(
        "fields.#.length",
        OptionKind::Integer,
        "number of elements in an ARRAY, MAP or MULTISET; default 1",
    ),
    OptionSpec::optional("rows-per-second", OptionKind::Integer, "rows per second across all splits; default 10000")
        .affects(Operation),
    OptionSpec::optional("number-of-rows", OptionKind::Integer, "default unbounded").affects(Range),
];

impl Connector for Faker {
    fn descriptor(&self) -> &'static Descriptor {
        &FAKER
    }

    fn rows_max(&self, table: &ConnectorSpec) -> Option<u64> {
        table.text("number-of-rows")?.trim().parse().ok()
    }

    fn generator(&self) -> Option<&dyn Generator> {
        Some(self)
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        rows_per_second(table.connector)?;
        let mut row_bytes = 0;
        for DeclaredColumn { field, .. } in &table.columns {
            let column = Some(field.name().clone());
            let values = Values::of(table.connector, field).map_err(|refusal| Refusal { column, ..refusal })?;
            row_bytes += values.made.bytes();
            check_row_bytes(row_bytes).map_err(Refusal::of_table)?;
        }
        // As in flink-faker, an expression for a computed or missing column is ignored. This is safe because every
        // physical column is known to have its own. Any other option for such a name is probably misspelt.
        for option in table.connector.options.keys() {
            let column = option.strip_prefix("fields.").and_then(|rest| rest.rsplit_once('.'));
            if let Some((name, _)) = column
                && !table.columns.iter().any(|column| column.field.name() == name)
                && table.connector.text(&format!("fields.{name}.expression")).is_none()
            {
                let what = format!("option '{option}' refers to '{name}', which is not a physical column of the table");
                return Err(Refusal::of_option(option, Error::invalid(what)));
            }
        }
        Ok(())
    }
}

impl Generator for Faker {
    fn splits(&self, table: &ConnectorSpec, parallelism: Parallelism, now: Millis) -> Result<Vec<SplitPosition>> {
        RowShare::all(table, parallelism, now, rows(table)?)
    }

    fn end(&self, table: &ConnectorSpec, split: &str) -> Result<Option<u64>> {
        let share = RowShare::parse(split)?;
        Ok(rows(table)?.map(|rows| share.rows_before(rows)))
    }
}

/// Returns the table's row count, or `None` if it is unbounded.
///
/// # Errors
/// `INVALID_ARGUMENT` if `number-of-rows` is not a number.
pub fn rows(table: &ConnectorSpec) -> Result<Option<u64>> {
    table.text("number-of-rows").map(|_| table.integer("number-of-rows", 0)).transpose()
}
