//! Builds the statements that move staged changes to their target. This file does no I/O.
//!
//! With a key, only the last change of each key is applied, so a row that was retracted and replaced is updated in place.

use weir_database_client::{ColumnDescription, Dialect, ForeignKey, TableName};

use super::spelling::{self, OtherSpelling};
use super::staging::{DISCARDED, KIND_MODULUS, StagedRange};
use super::target::{Conflict, StatementFrame};

/// The number that is added to the state of a change while a later change of its key replaces it.
pub(super) const SUPERSEDED: i8 = KIND_MODULUS;
/// The number that is added to the state of a change that the database has rejected.
pub(super) const REJECTED: i8 = 2 * KIND_MODULUS;

/// The name and the text of a part of a `WITH` statement.
pub(super) type StatementPart = (String, String);

/// Changes in one staging table.
#[derive(Clone)]
pub(super) struct StagedChanges<'a> {
    pub(super) dialect: Dialect,
    /// The columns that the staging table shares with the target.
    pub(super) columns: &'a [ColumnDescription],
    /// There is at least one range.
    pub(super) ranges: Vec<StagedRange>,
    /// The limit on the error rate, if the table has an error mode.
    pub(super) error_percent_max: Option<u64>,
}

impl StagedChanges<'_> {
    pub(super) fn target(&self) -> TableName {
        self.ranges[0].target_table()
    }

    pub(super) fn key(&self) -> Vec<&ColumnDescription> {
        let Conflict::Update(names) = &self.ranges[0].conflict else { return Vec::new() };
        self.columns.iter().filter(|column| names.contains(&column.name)).collect()
    }

    /// Returns whether a rejected change does not block the commit.
    pub(super) fn skips_rejected(&self) -> bool {
        self.error_percent_max.is_some()
    }

    pub(super) fn count(&self) -> u64 {
        self.ranges.iter().map(|range| range.last - range.after).sum()
    }

    /// Returns one change of the same table.
    pub(super) fn single(&self, writer: u64, row: u64) -> Self {
        let range = StagedRange { writer, after: row.saturating_sub(1), last: row, ..self.ranges[0].clone() };
        Self { ranges: vec![range], ..*self }
    }

    /// Returns the writer and the number of a single change.
    pub(super) fn position(&self) -> (u64, u64) {
        (self.ranges[0].writer, self.ranges[0].last)
    }

    /// Divides the changes into two parts, unless there is only one change.
    pub(super) fn halves(&self) -> Option<[Self; 2]> {
        let mut ranges = self.ranges.clone();
        if let [only] = self.ranges.as_slice() {
            let middle = only.after.midpoint(only.last);
            if middle == only.after {
                return None;
            }
            ranges = vec![StagedRange { last: middle, ..only.clone() }, StagedRange { after: middle, ..only.clone() }];
        }
        let second = ranges.split_off(ranges.len() / 2);
        Some([ranges, second].map(|ranges| Self { ranges, ..*self }))
    }

    /// Returns the statement that inserts and updates rows.
    pub(super) fn write(&self, response: OtherSpelling) -> String {
        let names = names(self.columns);
        let key = self.key();
        let StatementFrame { head, tail } = StatementFrame::with_spellings(
            self.dialect,
            &self.target(),
            &names,
            &self.ranges[0].conflict,
            &key,
            response,
        );
        let rows = if key.is_empty() {
            self.wanted_rows()
        } else {
            format!("{} WHERE weir_rank = 1 AND weir_state = 0", self.ranked(&names))
        };
        format!("{head}SELECT {} FROM {rows} ORDER BY weir_writer, weir_row{tail}", self.dialect.quote_list(&names))
    }

    /// Returns the statement that deletes rows, except those that the given tables reference. It requires a key.
    pub(super) fn delete(&self, children: &[(TableName, ForeignKey)]) -> String {
        let target = self.dialect.quote_table(&self.target());
        let mut conditions = vec![self.is_deleted()];
        conditions.extend(children.iter().map(|(child, key)| self.is_unreferenced(child, key)));
        self.delete_from(&target, &conditions.join(" AND "))
    }

    /// Returns the parts of a statement for PostgreSQL that deletes the rows of all changed keys, and then inserts the written
    /// ones. Their names begin with `name`. A row that has existed retains its values in the `kept` columns. It requires a key.
    pub(super) fn replacement(&self, name: &str, kept: &[String]) -> Vec<StatementPart> {
        let dialect = self.dialect;
        let target = dialect.quote_table(&self.target());
        let staged = names(self.columns);
        let of = |table: &str, columns: &[String]| -> Vec<String> {
            columns.iter().map(|column| format!("{table}.{}", dialect.quote(column))).collect()
        };
        let insert = |kept: &[String], rows: String| {
            let columns = [&staged, kept].concat();
            let head = StatementFrame::insert(dialect, &self.target(), &columns, &Conflict::Fail).head;
            let values = [of("weir_changes", &staged), of(name, kept)].concat().join(", ");
            format!("{head}SELECT {values} FROM {rows} AND weir_rank = 1 AND weir_state = 0 RETURNING 1")
        };
        let changes = self.ranked(&staged);
        let old_row = format!("{name} WHERE {}", self.has_key_of(name));
        let delete = self.delete_from(&target, &format!("weir_rank = 1 AND {}", self.has_same_key()));
        vec![
            (name.to_owned(), format!("{delete} RETURNING {target}.*")),
            (format!("{name}_again"), insert(kept, format!("{changes}, {old_row}"))),
            (format!("{name}_new"), insert(&[], format!("{changes} WHERE NOT EXISTS (SELECT FROM {old_row})"))),
        ]
    }

    /// Returns the query for the values in the columns that `key` references, of the stored rows that the changes delete if
    /// `deletes` is set, and of those whose values they change if `updates` is set. It requires a key and PostgreSQL.
    pub(super) fn released_values(&self, key: &ForeignKey, deletes: bool, updates: bool) -> String {
        let target = self.dialect.quote_table(&self.target());
        let staged = names(self.columns);
        let columns = |table: &str| {
            let qualified =
                key.columns.iter().map(|(_, referenced)| format!("{table}.{}", self.dialect.quote(referenced)));
            qualified.collect::<Vec<_>>().join(", ")
        };
        let is_changed = if updates && key.columns.iter().all(|(_, referenced)| staged.contains(referenced)) {
            format!("ROW({}) IS DISTINCT FROM ROW({})", columns(&target), columns("weir_changes"))
        } else {
            "false".to_owned()
        };
        format!(
            "SELECT {} FROM {target}, {} WHERE weir_rank = 1 AND {} AND CASE weir_state WHEN 1 THEN {deletes} ELSE {is_changed} END",
            columns(&target),
            self.ranked(&staged),
            self.has_same_key()
        )
    }

    /// Returns the query for the values of the written rows in the columns that `key` references, if these are staged.
    pub(super) fn written_values(&self, key: &ForeignKey) -> Option<String> {
        let staged = names(self.columns);
        let columns: Vec<String> = key.columns.iter().map(|(_, referenced)| referenced.clone()).collect();
        columns.iter().all(|column| staged.contains(column)).then(|| {
            let columns = self.dialect.quote_list(&columns);
            format!("SELECT {columns} FROM {} WHERE weir_rank = 1 AND weir_state = 0", self.ranked(&staged))
        })
    }

    /// Like [`StagedChanges::released_values`], for the deletes that may be a part of the change of a key. Any write can be
    /// the other part, because the changes of different writers have no order.
    pub(super) fn values_of_changed_keys(&self, key: &ForeignKey) -> String {
        let writes = format!(
            "SELECT FROM (SELECT weir_state FROM {}) AS weir_any WHERE weir_any.weir_state = 0",
            self.wanted_rows()
        );
        format!("{} AND EXISTS ({writes})", self.released_values(key, true, false))
    }

    /// Returns the condition that the changes delete a row of the target, or write its columns of `key`. It requires a key.
    pub(super) fn replaces_reference(&self, key: &ForeignKey) -> String {
        let condition = if self.has_columns_of(key) { "" } else { " AND weir_state = 1" };
        format!(
            "EXISTS (SELECT 1 FROM {} WHERE weir_rank = 1{condition} AND {})",
            self.ranked(&names(self.key())),
            self.has_same_key()
        )
    }

    /// Returns the query for the written rows whose columns of `key` have one of the `values`, unless these are not written.
    pub(super) fn written_references(&self, key: &ForeignKey, values: &str) -> Option<String> {
        let own: Vec<String> = key.columns.iter().map(|(own, _)| own.clone()).collect();
        self.has_columns_of(key).then(|| {
            let rows = self.ranked(&names(self.columns));
            let own = self.dialect.quote_list(&own);
            format!("SELECT 1 FROM {rows} WHERE weir_rank = 1 AND weir_state = 0 AND ({own}) IN ({values})")
        })
    }

    fn has_columns_of(&self, key: &ForeignKey) -> bool {
        key.columns.iter().all(|(own, _)| self.columns.iter().any(|column| column.name == *own))
    }

    /// Returns the query for the deleted rows whose values in the referenced columns a written row has too. It requires a key.
    pub(super) fn inherited_values(&self, key: &ForeignKey) -> String {
        let target = self.dialect.quote_table(&self.target());
        let columns: Vec<String> = key.columns.iter().map(|(_, referenced)| referenced.clone()).collect();
        let stored: Vec<String> = columns.iter().map(|name| format!("{target}.{}", self.dialect.quote(name))).collect();
        format!(
            "SELECT 1 FROM {} AND ({}) IN (SELECT {} FROM {} WHERE weir_rank = 1 AND weir_state = 0)",
            self.deleted_rows(),
            stored.join(", "),
            self.dialect.quote_list(&columns),
            self.ranked(&names(self.columns))
        )
    }

    /// Returns a subquery with the rows that a PostgreSQL target with these columns has after the changes. It requires a key.
    pub(super) fn resulting_rows(&self, columns: &[ColumnDescription]) -> String {
        let staged_names = names(self.columns);
        let value = |column: &ColumnDescription| {
            let is_staged = staged_names.contains(&column.name);
            let value = if is_staged { self.dialect.quote(&column.name) } else { "NULL".to_owned() };
            format!("CAST({value} AS {})", column.type_name)
        };
        format!(
            "(SELECT {} FROM {} WHERE NOT EXISTS (SELECT FROM (SELECT * FROM {}) AS weir_changes WHERE {}) \
             UNION ALL SELECT {} FROM {} WHERE weir_rank = 1 AND weir_state = 0) AS weir_rows",
            self.dialect.quote_list(&names(columns)),
            self.dialect.quote_table(&self.target()),
            self.wanted_rows(),
            self.has_same_key(),
            columns.iter().map(value).collect::<Vec<_>>().join(", "),
            self.ranked(&staged_names)
        )
    }

    /// Returns the statement for PostgreSQL that discards each superseded change which has the same values in `columns` as its
    /// predecessor. It requires a key and one writer.
    pub(super) fn discard_repetitions(&self, columns: &[String]) -> String {
        let values = format!("ROW({})::text", self.dialect.quote_list(columns));
        format!(
            "DELETE FROM {} WHERE weir_row IN (SELECT weir_row FROM (SELECT weir_row, \
             LEAD(weir_row) OVER own IS NOT NULL AND {values} = LAG({values}) OVER own AS weir_repeats FROM {} \
             WINDOW own AS (PARTITION BY {} ORDER BY weir_row)) AS weir_changes WHERE weir_repeats)",
            self.staging(),
            self.wanted_rows(),
            spelling::exact_list(&self.key())
        )
    }

    /// Returns the statement that discards all but the last change of each key, after which the changes can be applied
    /// in any order. It requires a key. If the last change can be skipped, the others are kept as its substitutes.
    pub(super) fn discard_superseded(&self) -> String {
        let staging = self.staging();
        let is_same = ["weir_writer", "weir_row"].map(|name| format!("{staging}.{name} = weir_changes.{name}"));
        let condition = format!("weir_rank > 1 AND {}", is_same.join(" AND "));
        if !self.skips_rejected() {
            return self.delete_from(&staging, &condition);
        }
        let ranked = self.ranked(&names(self.key()));
        let assignment = format!("weir_state = {staging}.weir_state + {SUPERSEDED}");
        match self.dialect {
            Dialect::Postgres => format!("UPDATE {staging} SET {assignment} FROM {ranked} WHERE {condition}"),
            Dialect::MySql => format!("UPDATE {staging}, {ranked} SET {staging}.{assignment} WHERE {condition}"),
        }
    }

    /// Returns the query for the superseded changes, from the last one. Each row has the position of the change that
    /// supersedes it, its own position, and 1 if it is a delete. It requires a key.
    pub(super) fn superseded(&self) -> String {
        let window = format!(
            "OVER (PARTITION BY {} ORDER BY weir_writer DESC, weir_row DESC)",
            spelling::exact_list(&self.key())
        );
        format!(
            "SELECT weir_last_writer, weir_last_row, weir_writer, weir_row, weir_state - {SUPERSEDED} FROM \
             (SELECT FIRST_VALUE(weir_writer) {window} AS weir_last_writer, FIRST_VALUE(weir_row) {window} AS weir_last_row, \
             weir_writer, weir_row, weir_state FROM {} AND weir_state <> {DISCARDED} AND weir_state < {REJECTED}) AS weir_changes \
             WHERE weir_state >= {SUPERSEDED} ORDER BY weir_writer DESC, weir_row DESC",
            self.rows()
        )
    }

    /// Returns the statement that adds a number to the states of the changes.
    pub(super) fn add_to_state(&self, number: i8) -> String {
        format!("UPDATE {} SET weir_state = weir_state + ({number}) WHERE {}", self.staging(), self.condition())
    }

    /// Returns the `FROM` item and the `WHERE` clause of the changes.
    pub(super) fn rows(&self) -> String {
        format!("{} WHERE ({})", self.staging(), self.condition())
    }

    /// Like [`StagedChanges::rows`], without the changes that are discarded, superseded or rejected.
    pub(super) fn wanted_rows(&self) -> String {
        format!("{} AND weir_state < {DISCARDED}", self.rows())
    }

    /// Returns the statement with which a user discards the changes.
    pub(super) fn discard(&self) -> String {
        format!("UPDATE {} SET weir_state = {DISCARDED} WHERE {}", self.staging(), self.condition())
    }

    pub(super) fn staging(&self) -> String {
        self.dialect.quote_table(&self.ranges[0].staging_table())
    }

    fn condition(&self) -> String {
        let ranges = self.ranges.iter().map(|StagedRange { writer, after, last, .. }| {
            format!("weir_writer = {writer} AND weir_row > {after} AND weir_row <= {last}")
        });
        ranges.collect::<Vec<_>>().join(" OR ")
    }

    /// Returns the `FROM` items and the `WHERE` clause of the target's rows that the changes delete.
    fn deleted_rows(&self) -> String {
        let target = self.dialect.quote_table(&self.target());
        format!("{target}, {} WHERE {}", self.ranked(&names(self.key())), self.is_deleted())
    }

    fn is_deleted(&self) -> String {
        format!("weir_rank = 1 AND weir_state = 1 AND {}", self.has_same_key())
    }

    /// Returns the condition that a row of the target has the key of a row of `weir_changes`.
    fn has_same_key(&self) -> String {
        self.has_key_of(&self.dialect.quote_table(&self.target()))
    }

    /// Like [`StagedChanges::has_same_key`], for a relation that has the columns of the target.
    fn has_key_of(&self, relation: &str) -> String {
        let mut conditions = Vec::new();
        for column in self.key() {
            let [existing, staged] =
                [relation, "weir_changes"].map(|table| format!("{table}.{}", self.dialect.quote(&column.name)));
            conditions.push(format!("{existing} = {staged}"));
            if spelling::has_spellings(column) {
                conditions.push(spelling::same(column, &existing, &staged));
            }
        }
        conditions.join(" AND ")
    }

    fn delete_from(&self, table: &str, condition: &str) -> String {
        let joined = if self.dialect == Dialect::MySql { format!("{table}, ") } else { String::new() };
        format!("DELETE FROM {table} USING {joined}{} WHERE {condition}", self.ranked(&names(self.key())))
    }

    /// Numbers the changes of each key from the last one. Within an attempt, they all come from one writer.
    fn ranked(&self, columns: &[String]) -> String {
        let key = spelling::exact_list(&self.key());
        format!(
            "(SELECT {}, weir_writer, weir_row, weir_state, \
             ROW_NUMBER() OVER (PARTITION BY {key} ORDER BY weir_writer DESC, weir_row DESC) AS weir_rank FROM {}) AS weir_changes",
            self.dialect.quote_list(columns),
            self.wanted_rows()
        )
    }

    fn is_unreferenced(&self, child: &TableName, key: &ForeignKey) -> String {
        let dialect = self.dialect;
        let parent = dialect.quote_table(&key.parent);
        let mut rows = dialect.quote_table(child);
        if *child == key.parent {
            // MySQL lets a DELETE read its own table only through a materialized subquery.
            let own: Vec<String> = key.columns.iter().map(|(own, _)| own.clone()).collect();
            rows = format!("(SELECT DISTINCT {} FROM {rows})", dialect.quote_list(&own));
        }
        let matches = key.columns.iter().map(|(own, referenced)| {
            format!("weir_child.{} = {parent}.{}", dialect.quote(own), dialect.quote(referenced))
        });
        format!("NOT EXISTS (SELECT 1 FROM {rows} AS weir_child WHERE {})", matches.collect::<Vec<_>>().join(" AND "))
    }
}

pub(super) fn names<'a>(columns: impl IntoIterator<Item = &'a ColumnDescription>) -> Vec<String> {
    columns.into_iter().map(|column| column.name.clone()).collect()
}
