//! Groups sinks by the external table that they write, and decides whether its old rows can be replaced.

use arrow_schema::DataType;
use weir_types::Result;
use weir_types::changelog::Takes;
use weir_types::connector::{OptionEffect, SinkStorage, TableRelation};
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec};

use super::operators::{find, uid};
use super::{UpdateInput, obstacle};

/// The sink of one `INSERT` statement.
#[derive(Clone, Copy)]
pub(super) struct Sink<'a> {
    pub(super) operator: &'a Operator,
    pub(super) spec: &'a SinkSpec,
}

impl<'a> Sink<'a> {
    /// Returns whether a key can leave the table. The `-U` rows that only an undo log reads remove none.
    pub(super) fn deletes_keys(self, graph: &JobGraph) -> bool {
        let changes = graph.changelog(self.operator.id);
        changes.delete || (changes.update_before && !self.spec.ignores_update_before)
    }

    /// Returns the sinks of results. Dead letters record what has happened, so they are neither filled nor corrected.
    pub(super) fn all(graph: &'a JobGraph) -> impl Iterator<Item = Self> {
        let of_dead_letters = graph.dead_letter_operators();
        graph.operators.iter().filter_map(move |operator| match &operator.spec {
            OperatorSpec::Sink(spec) if !of_dead_letters.contains(&operator.id) => Some(Self { operator, spec }),
            _ => None,
        })
    }

    pub(super) fn uid(self) -> &'a str {
        uid(self.operator)
    }

    pub(super) fn storage(self) -> SinkStorage {
        self.spec.connector.kind.descriptor().storage
    }

    /// Returns whether a change must repeat the row that it replaces.
    pub(super) fn needs_old_rows(self) -> bool {
        self.spec.connector.takes() == Takes::All && self.storage() == SinkStorage::Stored
    }

    pub(super) fn is_among(self, sinks: &[Self]) -> bool {
        sinks.iter().any(|sink| sink.uid() == self.uid())
    }

    /// Returns the index and the name of each column of this sink's changelog that the sink `new` lacks.
    pub(super) fn columns_removed_by(self, new: Self) -> Vec<(usize, String)> {
        let is_removed = |(index, name): &(usize, String)| {
            self.spec.connector.has_change_format()
                && !self.spec.metadata.contains_key(index)
                && new.operator.schema.index_of(name).is_err()
        };
        self.operator.schema.fields().iter().map(|field| field.name().clone()).enumerate().filter(is_removed).collect()
    }

    pub(super) fn can_retract_removed_columns(self) -> bool {
        self.spec.connector.format().is_some_and(|format| format.writes_removed_columns)
    }

    /// Returns whether the sink `new` can write the retractions of this sink's rows with all of their columns.
    pub(super) fn is_retractable_by(self, new: Self) -> bool {
        new.can_retract_removed_columns() || self.columns_removed_by(new).is_empty()
    }

    fn columns(self) -> Vec<(&'a String, &'a DataType)> {
        self.operator.schema.fields().iter().map(|field| (field.name(), field.data_type())).collect()
    }

    fn key(self) -> Vec<(&'a String, &'a DataType)> {
        let columns = self.columns();
        self.spec.primary_key.iter().map(|column| columns[*column]).collect()
    }

    fn relation(self, input: &UpdateInput<'_>, new: Self) -> TableRelation {
        input.identities.relation(&self.spec.connector, &new.spec.connector)
    }

    fn changed_option(self, new: Self, effect: OptionEffect) -> Option<&'a str> {
        self.spec.connector.changed_option(&new.spec.connector, effect)
    }

    /// Returns whether both sinks write rows of the same form to the same table.
    fn is_sibling(self, input: &UpdateInput<'_>, other: Self) -> bool {
        (self.spec == other.spec || self.relation(input, other) == TableRelation::Same)
            && (self.columns(), self.key(), &self.spec.metadata) == (other.columns(), other.key(), &other.spec.metadata)
            && self.changed_option(other, OptionEffect::Key).is_none()
            && self.changed_option(other, OptionEffect::Rows).is_none()
    }
}

/// The statements of both versions that write one table.
pub(super) struct SinkTable<'a> {
    pub(super) old: Vec<Sink<'a>>,
    /// Never empty.
    pub(super) new: Vec<Sink<'a>>,
}

impl<'a> SinkTable<'a> {
    /// Returns the tables that the new version writes.
    pub(super) fn all(input: &UpdateInput<'a>) -> Vec<Self> {
        let mut tables: Vec<Self> = Vec::new();
        for sink in Sink::all(input.graph) {
            match tables.iter_mut().find(|table| table.new[0].is_sibling(input, sink)) {
                Some(table) => table.new.push(sink),
                None => tables.push(Self { old: Vec::new(), new: vec![sink] }),
            }
        }
        let mut old_sinks: Vec<_> = Sink::all(&input.job.graph).collect();
        // A removed statement belongs to the table of its remaining siblings.
        old_sinks.sort_by_key(|old| find(input.graph, old.uid()).is_none());
        for old in old_sinks {
            let continued = tables.iter().position(|table| old.is_among(&table.new));
            let is_shared = |table: &Self| table.old.iter().any(|other| other.is_sibling(input, old));
            if let Some(index) = continued.or_else(|| tables.iter().position(is_shared)) {
                tables[index].old.push(old);
            }
        }
        tables
    }

    /// Returns whether the table is not known to be the one that has the old rows.
    pub(super) fn may_have_moved(&self, input: &UpdateInput<'_>) -> bool {
        let new = self.new[0];
        new.storage() == SinkStorage::Stored
            && self.old.iter().any(|old| old.relation(input, new) != TableRelation::Same)
    }

    /// Returns whether a correction could overwrite or misread the rows of a statement that declares the table differently.
    pub(super) fn has_other_writers(&self, input: &UpdateInput<'_>) -> bool {
        let own = self.new[0];
        let is_other =
            |sink: Sink<'_>| !sink.is_among(&self.new) && sink.relation(input, own) != TableRelation::Different;
        self.old.iter().any(|old| !old.is_sibling(input, self.old[0]))
            || (!own.spec.primary_key.is_empty() && Sink::all(input.graph).any(is_other))
    }

    /// Checks that the new version stores a row under the same key as the old one.
    pub(super) fn check_key(&self) -> Result<()> {
        let new = self.new[0];
        let table = &new.spec.connector;
        for old in &self.old {
            // Without a format of its own, a key is encoded with the options of the values.
            let has_other_format = old.spec.connector.changed_embedded_option(table).is_some()
                || (table.format().is_some()
                    && table.text("key.format").is_none()
                    && old.changed_option(new, OptionEffect::Rows).is_some());
            let is_same = |((old_name, from), (name, to)): ((&String, &DataType), (&String, &DataType))| {
                let is_plain = to.is_integer() || *to == DataType::Utf8;
                old_name == name && (from == to || is_widened_text(table, from, to)) && (is_plain || !has_other_format)
            };
            if table.takes() == Takes::Inserts
                || old.key().len() != new.key().len()
                || !old.key().into_iter().zip(new.key()).all(is_same)
                || old.changed_option(new, OptionEffect::Key).is_some()
            {
                return Err(obstacle(format!(
                    "{} has another primary key or changelog mode, so its old rows cannot be replaced; write to a new table",
                    new.operator.name
                )));
            }
        }
        Ok(())
    }

    /// Returns why the old rows, once converted to the new columns, may differ from those that the table holds.
    pub(super) fn changed_form(&self) -> Option<String> {
        let old = *self.old.first()?;
        let new = self.new[0];
        if let Some(key) = old.changed_option(new, OptionEffect::Rows) {
            return Some(format!("its option '{}' has changed", key.trim_start_matches('$')));
        }
        if let Some(column) = old.spec.changed_null_handling(&old.operator.schema, new.spec) {
            return Some(format!("it treats NULL in column {column} differently"));
        }
        if !old.is_retractable_by(new) {
            return Some("its format cannot retract a column that the table has lost".to_owned());
        }
        // A retraction repeats the old row's columns, whereas a stored row keeps those that are gone.
        let is_changed = if new.spec.connector.takes() == Takes::All {
            let is_retyped = |(name, to): (&String, &DataType)| {
                old.operator.schema.field_with_name(name).is_ok_and(|field| !is_lossless(field.data_type(), to))
            };
            new.columns().into_iter().any(is_retyped)
        } else {
            old.columns() != new.columns() || old.spec.metadata != new.spec.metadata
        };
        is_changed.then(|| "its columns have changed".to_owned())
    }
}

fn is_lossless(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Decimal128(digits, scale), DataType::Decimal128(wider, same)) => digits <= wider && scale == same,
        _ if from.is_signed_integer() && to.is_signed_integer() => from.primitive_width() <= to.primitive_width(),
        _ => from == to,
    }
}

/// Returns whether a key column only becomes wider, in an encoding that does not show its width.
fn is_widened_text(table: &ConnectorSpec, from: &DataType, to: &DataType) -> bool {
    is_lossless(from, to) && matches!(table.text("key.format"), None | Some("json" | "csv"))
}
