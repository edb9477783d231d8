//! The planning-time description of the `datagen` connector.

pub mod values;

use std::collections::BTreeMap;

use weir_types::connector::OptionEffect::{Operation, Range};
use weir_types::connector::{
    Connector, ConnectorKind, Declared, DeclaredColumn, Descriptor, Generator, OptionKind, OptionSpec, Refusal,
};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::Parallelism;
use weir_types::snapshot::SplitPosition;
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use self::values::{Columns, key};
use crate::generated::{RowShare, rows_per_second};

/// The source that generates random values and sequences.
pub const KIND: ConnectorKind = ConnectorKind::new(&Datagen);

struct Datagen;

static DATAGEN: Descriptor =
    Descriptor { source: true, projection_push_down: true, ..Descriptor::new("datagen", OPTIONS, &[]) };

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::optional("rows-per-second", OptionKind::Integer, "rows per second across all splits; default 10000")
        .affects(Operation),
    OptionSpec::optional("number-of-rows", OptionKind::Integer, "default unbounded, unless a column is a sequence")
        .affects(Range),
    OptionSpec::optional(
        "splits",
        OptionKind::Integer,
        "number of splits, fixed at job creation; default the parallelism",
    ),
    OptionSpec::optional("fields.#.kind", OptionKind::Choice(&["random", "sequence"]), "default random"),
    OptionSpec::optional(
        "fields.#.min",
        OptionKind::Text,
        "minimum random number; default the type's minimum, or 0 for fractional types",
    ),
    OptionSpec::optional("fields.#.max", OptionKind::Text, "maximum random number; default the type's maximum"),
    OptionSpec::optional("fields.#.max-past", OptionKind::Duration, "how far back random timestamps go; default 0"),
    OptionSpec::optional(
        "fields.#.length",
        OptionKind::Integer,
        "length of strings and bytes, default the type's length or 100; size of collections, default 3",
    ),
    OptionSpec::optional(
        "fields.#.var-len",
        OptionKind::Boolean,
        "generate strings and bytes of variable length, up to 'length'; default false",
    ),
    OptionSpec::optional("fields.#.start", OptionKind::Text, "first value of a sequence"),
    OptionSpec::optional("fields.#.end", OptionKind::Text, "last value of a sequence; the shortest one ends the table"),
    OptionSpec::optional("fields.#.null-rate", OptionKind::Text, "fraction of NULLs, from 0 to 1; default 0"),
];

impl Connector for Datagen {
    fn descriptor(&self) -> &'static Descriptor {
        &DATAGEN
    }

    fn rows_max(&self, table: &ConnectorSpec) -> Option<u64> {
        table.text("number-of-rows")?.trim().parse().ok()
    }

    fn generator(&self) -> Option<&dyn Generator> {
        Some(self)
    }

    /// Validates the per-column options, and uses declared type lengths as the lengths of generated strings.
    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        for column in &table.columns {
            take_length(column, &mut table.connector.options)?;
        }
        rows_per_second(table.connector)?;
        let mut columns = Columns::new(&table.connector.options);
        for DeclaredColumn { field, .. } in &table.columns {
            let column = Some(field.name().clone());
            columns.read(field).map_err(|refusal| Refusal { column, ..refusal })?;
        }
        columns.finish()
    }
}

/// Adds the length declared in a column's type to the options, and rejects options that conflict with it.
fn take_length(column: &DeclaredColumn, options: &mut BTreeMap<String, String>) -> Result<(), Refusal> {
    let Some((length, is_fixed)) = column.length else { return Ok(()) };
    let name = column.field.name();
    let wanted = key(name, "length");
    let given = [wanted.clone(), key(name, "var-len")].into_iter().find(|key| options.contains_key(key));
    if let Some(option) = given.filter(|_| is_fixed) {
        let what = format!("the type of column {name} has the fixed length {length}");
        let error = Error::new(Code::InvalidSql, what).with_hint(format!("Declare it as VARCHAR({length}) or STRING."));
        return Err(Refusal { is_unwanted: true, ..Refusal::of_option(option, error) });
    }
    match options.get(&wanted).map(|wanted| wanted.trim().parse::<u32>()) {
        Some(Ok(more)) if more > length => {
            let what = format!("length {more} exceeds the maximum length {length} of column {name}");
            Err(Refusal::of_option(wanted, Error::new(Code::InvalidSql, what)))
        }
        Some(_) => Ok(()),
        None => {
            options.insert(wanted, length.to_string());
            Ok(())
        }
    }
}

impl Generator for Datagen {
    fn splits(&self, table: &ConnectorSpec, parallelism: Parallelism, now: Millis) -> Result<Vec<SplitPosition>> {
        RowShare::all(table, parallelism, now, values::rows(table)?)
    }

    fn end(&self, table: &ConnectorSpec, split: &str) -> Result<Option<u64>> {
        let share = RowShare::parse(split)?;
        Ok(values::rows(table)?.map(|rows| share.rows_before(rows)))
    }
}
