//! Decides how a replication follows the tables of its source. This file does no I/O.
//!
//! A target is altered while the old plan still runs, and the resync reads it back with the old columns. A change that
//! these could not survive therefore takes two steps: the first plan retires the column or the table, and the second one
//! adds it again.
//!
//! Invariant: every column that both plans have fits the target before and after it is altered.

use weir_connector_kinds::replication::{
    BEHAVIOR, ReplicatedColumn, ReplicatedTable, Replication, RetiredObject, SchemaChangeBehavior, TargetKind,
};
use weir_types::{Code, Error, Result};

use super::types::{can_hold, described};

/// Whether a plan takes in the tables that the source has gained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum NewTables {
    Added,
    Postponed,
}

/// The next plan of a replication.
#[derive(Debug)]
pub struct Evolution {
    /// The definition with the new tables.
    pub next: Replication,
    /// The qualified names of the job's tables that are changed or removed.
    pub changed: Vec<String>,
    /// The qualified names of the tables that the job gains.
    pub added: Vec<String>,
    /// The first table whose change is not the second step of an earlier one.
    altered: Option<String>,
}

impl Evolution {
    /// Returns whether the job's plan is current.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.added.is_empty()
    }

    /// Rejects a plan without tables.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, which names the tables that the job loses.
    pub fn check_has_tables(&self) -> Result<()> {
        if !self.next.tables.is_empty() {
            return Ok(());
        }
        let message = format!("the job cannot continue without table {}", self.changed.join(", "));
        Err(Error::new(Code::FailedPrecondition, message)
            .with_detail("It was dropped or has another primary key, and the job has no other table.")
            .with_hint("Drop its target, and submit the job without a snapshot."))
    }

    /// Rejects a change that only a user may accept.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the behaviour is `exception`.
    pub fn check_allowed(&self) -> Result<()> {
        match &self.altered {
            Some(table) if self.next.behavior == SchemaChangeBehavior::Exception => {
                let message = format!("table {table} was altered or dropped, and '{BEHAVIOR}' is exception");
                Err(Error::new(Code::FailedPrecondition, message).with_hint("`weir resync JOB` accepts the change."))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the plan that follows `current`, given the tables that its source has now.
///
/// # Errors
/// `INVALID_ARGUMENT` if the name of a target is invalid.
pub fn evolve(current: &Replication, source: &[ReplicatedTable], new_tables: NewTables) -> Result<Evolution> {
    let is_same = |one: &ReplicatedTable, other: &ReplicatedTable| one.name == other.name && one.schema == other.schema;
    let next = Replication { tables: Vec::new(), ..current.clone() };
    let mut evolution = Evolution { next, changed: Vec::new(), added: Vec::new(), altered: None };
    for old in &current.tables {
        let new = source.iter().find(|new| is_same(old, new)).and_then(|new| continued(current, old, new));
        if new.as_ref().is_none_or(|new| new.columns != old.columns || new.key != old.key) {
            let target = current.target_of(old)?;
            let retired = |column: Option<&String>| RetiredObject {
                target: target.clone(),
                column: column.cloned(),
                droppable: None,
            };
            let is_returning = |column: &ReplicatedColumn| {
                old.column(&column.name).is_none()
                    && current.retired.iter().any(|it| it.is(&target, Some(&column.name)))
            };
            let is_second_step = new
                .as_ref()
                .is_some_and(|new| new.columns.iter().filter(|column| !is_returning(column)).eq(&old.columns));
            let lost: Vec<_> = match &new {
                None => vec![retired(None)],
                Some(new) => old
                    .columns
                    .iter()
                    .filter(|column| new.column(&column.name).is_none())
                    .map(|column| retired(Some(&column.name)))
                    .collect(),
            };
            evolution.next.retired.extend(lost);
            evolution.changed.push(old.qualified_name());
            evolution.altered = evolution.altered.or((!is_second_step).then(|| old.qualified_name()));
        }
        evolution.next.tables.extend(new);
    }
    if new_tables == NewTables::Added {
        for new in source.iter().filter(|new| current.tables.iter().all(|old| !is_same(old, new))) {
            evolution.added.push(new.qualified_name());
            evolution.next.tables.push(new.clone());
        }
    }
    evolution.next.tables.sort_by(|one, other| (&one.schema, &one.name).cmp(&(&other.schema, &other.name)));
    Ok(evolution)
}

/// Returns the tables that a changed script replicates. With `ignore`, those of `current` gain no columns.
pub fn updated_tables(current: &Replication, source: &[ReplicatedTable]) -> Vec<ReplicatedTable> {
    let updated = |new: &ReplicatedTable| {
        let old = current.tables.iter().find(|old| old.qualified_name() == new.qualified_name());
        let old = old.filter(|_| current.behavior == SchemaChangeBehavior::Ignore);
        old.and_then(|old| continued(current, old, new)).unwrap_or_else(|| new.clone())
    };
    source.iter().map(updated).collect()
}

/// Returns a table as the next plan has it, or `None` if its target must be created again.
fn continued(current: &Replication, old: &ReplicatedTable, new: &ReplicatedTable) -> Option<ReplicatedTable> {
    // A topic accepts any columns. The planner of the resync rejects another key.
    let fits = |before: &ReplicatedColumn, after: &ReplicatedColumn| match current.discovery.target {
        TargetKind::Topics => true,
        TargetKind::Database(dialect) => {
            let [before, after] = [before, after].map(|column| described(dialect, column));
            can_hold(&before, &after) || can_hold(&after, &before)
        }
    };
    let keeps_key = |name: &String| {
        old.column(name).zip(new.column(name)).is_some_and(|(before, after)| {
            fits(before, after)
                && (before.sql_type == after.sql_type || is_wider_integer(&before.sql_type, &after.sql_type))
        })
    };
    if current.discovery.target != TargetKind::Topics && (old.key != new.key || !old.key.iter().all(keeps_key)) {
        return None;
    }
    let mut table = new.clone();
    table.columns.retain(|after| match old.column(&after.name) {
        Some(before) => fits(before, after),
        None => current.behavior != SchemaChangeBehavior::Ignore || new.key.contains(&after.name),
    });
    if table.columns.len() < new.columns.len() {
        table.checksum.clear();
    }
    Some(table)
}

fn is_wider_integer(before: &str, after: &str) -> bool {
    let rank = |name: &str| ["TINYINT", "SMALLINT", "INT", "BIGINT"].iter().position(|known| *known == name);
    rank(before).zip(rank(after)).is_some_and(|(before, after)| before < after)
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::replication::Discovery;
    use weir_database_client::{ColumnDescription, Dialect};

    use super::super::types::replicated_column;
    use super::*;

    const TARGET: TargetKind = TargetKind::Database(Dialect::Postgres);

    /// Parses `name: column type, …`. The first column is the key.
    fn table(definition: &str) -> ReplicatedTable {
        let (name, columns) = definition.split_once(": ").unwrap();
        let column = |column: &str| {
            let (name, type_name) = column.split_once(' ').unwrap();
            replicated_column(&ColumnDescription::new(Dialect::Postgres, name, type_name), false, TARGET)
        };
        let columns: Vec<_> = columns.split(", ").map(column).collect();
        let key = vec![columns[0].name.clone()];
        ReplicatedTable { schema: "s".to_owned(), name: name.to_owned(), key, columns, checksum: String::new() }
    }

    /// Returns the tables of each plan until the job follows `source`, and whether `exception` would allow the plan.
    fn plans(behavior: SchemaChangeBehavior, source: &[&str]) -> Vec<(Vec<ReplicatedTable>, bool)> {
        let mut current = Replication {
            database: String::new(),
            discovery: Discovery { schemas: String::new(), tables: String::new(), excluded: None, target: TARGET },
            behavior,
            target_pattern: "{table}".to_owned(),
            source_keys: Vec::new(),
            target_keys: Vec::new(),
            tables: vec![table("t: id integer, v text")],
            retired: Vec::new(),
        };
        let source: Vec<_> = source.iter().copied().map(table).collect();
        let step = || {
            let evolution = evolve(&current, &source, NewTables::Added).unwrap();
            current = evolution.next.clone();
            (!evolution.is_empty()).then(|| (evolution.next.tables, evolution.altered.is_none()))
        };
        std::iter::from_fn(step).take(5).collect()
    }

    #[test]
    fn compatible_changes_take_one_plan() {
        let wider = "t: id bigint, added date, v text";
        assert_eq!(plans(SchemaChangeBehavior::Lenient, &[wider]), [(vec![table(wider)], false)]);
        let both = ["t: id integer, v text", "u: id text"];
        assert_eq!(plans(SchemaChangeBehavior::Lenient, &both), [(both.map(table).to_vec(), true)]);
        assert_eq!(plans(SchemaChangeBehavior::Ignore, &["t: id integer, v text, added date"]), []);
    }

    #[test]
    fn a_column_or_a_key_of_another_type_is_retired_and_added_again() {
        let retyped = "t: id integer, v integer";
        let expected = [(vec![table("t: id integer")], false), (vec![table(retyped)], true)];
        assert_eq!(plans(SchemaChangeBehavior::Evolve, &[retyped]), expected);
        let rekeyed = "t: id text, v text";
        assert_eq!(
            plans(SchemaChangeBehavior::Evolve, &[rekeyed]),
            [(Vec::new(), false), (vec![table(rekeyed)], true)]
        );
    }
}
