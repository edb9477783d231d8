//! Decides how a replication follows the tables of its source. This file does no I/O.
//!
//! A target is altered while the old plan still runs, and the resync reads it back with the old columns. A change that
//! these could not survive therefore takes two steps: the first plan retires the column or the table, and the second one
//! adds it again. A rename is such a change, and its second step renames the target.
//!
//! Invariant: every column that both plans have fits the target before and after it is altered.

use std::collections::BTreeSet;

use weir_connector_kinds::replication::{
    BEHAVIOR, ColumnHistory, ExistingRows, ROW_FILTER, ReplicatedColumn, ReplicatedTable, Replication, RetiredObject,
    SchemaChangeBehavior, TargetKind,
};
use weir_iceberg::ddl::can_widen;
use weir_types::{Code, Error, Result};

use super::continuity::{has_replaced_column, without_copy};
use super::obstacles::Obstacles;
use super::types::{can_hold, described};

/// The limits on the next plan of a replication, by the qualified names of tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Constraints {
    /// The tables that the plan must not have. Those that the job has are parked.
    pub blocked: Obstacles,
    /// The tables that are copied again, even if their changes have kept all values.
    pub copied: BTreeSet<String>,
    /// The tables that are copied again, unless they have been altered in a way that explains their halt.
    pub halted: BTreeSet<String>,
    /// The only tables whose changes the plan follows, if the others are left to a later plan.
    pub only: Option<BTreeSet<String>>,
}

impl Constraints {
    fn postpones(&self, table: &ReplicatedTable) -> bool {
        self.only.as_ref().is_some_and(|only| !only.contains(&table.qualified_name()))
    }
}

/// The next plan of a replication.
#[derive(Debug)]
pub struct Evolution {
    /// The definition with the new tables.
    pub next: Replication,
    /// The qualified names of the job's tables that are copied again or removed.
    pub changed: Vec<String>,
    /// The qualified names of the changed tables that continue from their positions in the log.
    pub continued: Vec<String>,
    /// The qualified names of the tables that the job gains, or that are no longer parked.
    pub added: Vec<String>,
    /// The tables of the source that the plan lacks because they are blocked.
    pub withheld: Obstacles,
    /// Whether a table is parked, or a parked one is retired.
    changes_parked: bool,
    /// The first table whose change is not the second step of an earlier one.
    altered: Option<String>,
}

impl Evolution {
    /// Returns whether the job's plan is current.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.continued.is_empty() && self.added.is_empty() && !self.changes_parked
    }

    /// Rejects a plan without tables.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, which names the tables that the job loses.
    pub fn check_has_tables(&self) -> Result<()> {
        if !self.next.tables.is_empty() {
            return Ok(());
        }
        if self.changed.is_empty() {
            return self.withheld.check();
        }
        let message = format!("the job cannot continue without table {}", self.changed.join(", "));
        Err(Error::new(Code::FailedPrecondition, message)
            .with_detail(
                "The table was dropped or has another key, and the job has no other table. A table without a key is \
                 identified by all of its columns.",
            )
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
pub fn evolve(current: &Replication, source: &[ReplicatedTable], constraints: &Constraints) -> Result<Evolution> {
    let mut evolution = Evolution {
        next: Replication { tables: Vec::new(), parked: Vec::new(), ..current.clone() },
        changed: Vec::new(),
        continued: Vec::new(),
        added: Vec::new(),
        withheld: Obstacles::default(),
        changes_parked: false,
        altered: None,
    };
    for name in source.iter().map(ReplicatedTable::qualified_name) {
        evolution.withheld.0.extend(constraints.blocked.0.get(&name).map(|cause| (name, cause.clone())));
    }
    evolution
        .withheld
        .0
        .extend(source.iter().filter_map(|new| Some((new.qualified_name(), lost_filter(current, new)?))));
    let continuation = |old: &ReplicatedTable| continued(current, old, source.iter().find(|new| is_same(old, new))?);
    // A job cannot wait for the second step without any table. The rows that are deleted meanwhile must then be pruned.
    let can_retire_tables = current.existing_rows != ExistingRows::Keep
        && current.tables.iter().any(|old| !evolution.withheld.has(old) && continuation(old).is_some());
    let comparison = Comparison { current, source, can_retire_tables };
    let mut postponed = Vec::new();
    let running = current.tables.iter().map(|old| (old, true));
    for (old, is_running) in running.chain(current.parked.iter().map(|old| (old, false))) {
        let name = old.qualified_name();
        if evolution.withheld.has(old) {
            evolution.changes_parked |= is_running;
            evolution.next.parked.push(old.clone());
            continue;
        }
        if constraints.postpones(old) {
            if is_running { &mut evolution.next.tables } else { &mut evolution.next.parked }.push(old.clone());
            continue;
        }
        let new = continuation(old);
        // All columns are the key of such a table's sink, so it leaves the job and returns like a parked table.
        if is_running && old.key.is_empty() && new.as_ref().is_some_and(|new| !has_same_declaration(old, new)) {
            evolution.altered.get_or_insert_with(|| name.clone());
            evolution.changed.push(name);
            evolution.next.parked.push(old.clone());
            continue;
        }
        if new.as_ref().is_none_or(|new| new.columns != old.columns || new.key != old.key) {
            postponed.extend(comparison.renamed_table(old));
            evolution.next.retired.extend(comparison.retired(old, new.as_ref())?);
            let has_left_for_change = !is_running && old.key.is_empty();
            if evolution.altered.is_none() && !has_left_for_change && !comparison.is_second_step(old, new.as_ref())? {
                evolution.altered = Some(name.clone());
            }
        }
        match new {
            None if is_running => evolution.changed.push(name),
            None => evolution.changes_parked = true,
            Some(new) if !is_running => {
                evolution.added.push(name);
                evolution.next.tables.push(new);
            }
            Some(new) if !is_changed(old, &new) => {
                // The log that follows a copy has no earlier columns.
                let is_copied = constraints.copied.contains(&name) || constraints.halted.contains(&name);
                if is_copied && old.history != ColumnHistory::default() {
                    evolution.changed.push(name);
                    evolution.next.tables.push(new);
                    continue;
                }
                evolution.next.tables.push(ReplicatedTable { history: old.history.clone(), ..new });
            }
            Some(new) => {
                let in_place = match source.iter().find(|found| is_same(old, found)) {
                    Some(found) if !constraints.copied.contains(&name) => without_copy(current, old, &new, found)?,
                    _ => None,
                };
                if in_place.is_some() { &mut evolution.continued } else { &mut evolution.changed }.push(name);
                evolution.next.tables.push(in_place.unwrap_or(new));
            }
        }
    }
    let is_known =
        |new: &ReplicatedTable| comparison.tables().chain(postponed.iter().copied()).any(|old| is_same(old, new));
    for new in source.iter().filter(|new| !is_known(new) && !evolution.withheld.has(new) && !constraints.postpones(new))
    {
        evolution.added.push(new.qualified_name());
        evolution.next.tables.push(new.clone());
    }
    evolution.next.tables.sort_by(|one, other| (&one.schema, &one.name).cmp(&(&other.schema, &other.name)));
    Ok(evolution)
}

fn is_same(one: &ReplicatedTable, other: &ReplicatedTable) -> bool {
    one.name == other.name && one.schema == other.schema
}

fn has_same_declaration(old: &ReplicatedTable, new: &ReplicatedTable) -> bool {
    let is_alike =
        |(old, new): (&ReplicatedColumn, &ReplicatedColumn)| old.name == new.name && old.sql_type == new.sql_type;
    old.columns.len() == new.columns.len() && old.columns.iter().zip(&new.columns).all(is_alike)
}

/// Returns the obstacle of a renamed table that had a row filter, and whose target would now receive all rows.
fn lost_filter(current: &Replication, new: &ReplicatedTable) -> Option<Error> {
    let discovery = &current.discovery;
    if discovery.row_filters.is_empty() || !discovery.filters_of(new).is_empty() {
        return None;
    }
    let retired = current.retired.iter().filter_map(|retired| retired.renamed.as_ref());
    let mut earlier = current.tables.iter().chain(&current.parked).chain(retired);
    let old = earlier.find(|old| old.has_become(new) && !discovery.filters_of(old).is_empty())?;
    let message = format!("it had a row filter under the name {}", old.qualified_name());
    let hint = format!("Update the job with the option '{ROW_FILTER}{}'.", new.qualified_name());
    Some(Error::new(Code::FailedPrecondition, message).with_hint(hint))
}

/// Returns whether a table needs another plan. A plan of release 0.2.0 knows only the columns and the key.
fn is_changed(old: &ReplicatedTable, new: &ReplicatedTable) -> bool {
    let has_other_details =
        old.omitted != new.omitted || old.user_types != new.user_types || has_replaced_column(old, new);
    old.columns != new.columns || old.key != new.key || (old.omitted.is_some() && has_other_details)
}

/// The tables of a plan and of its source.
struct Comparison<'a> {
    current: &'a Replication,
    source: &'a [ReplicatedTable],
    can_retire_tables: bool,
}

impl<'a> Comparison<'a> {
    /// Returns the tables whose targets the job has written.
    fn tables(&self) -> impl Iterator<Item = &'a ReplicatedTable> {
        self.current.tables.iter().chain(&self.current.parked)
    }

    /// Returns the table that `old` has become, if its renames are followed.
    fn later(&self, old: &ReplicatedTable) -> Option<&'a ReplicatedTable> {
        self.source.iter().find(|later| follows_renames(self.current) && old.has_become(later))
    }

    /// Returns a table under its new name. The users of a target expect a name to stay if another table has had it or has it
    /// now.
    fn renamed_table(&self, old: &ReplicatedTable) -> Option<&'a ReplicatedTable> {
        self.later(old).filter(|later| {
            self.can_retire_tables
                && self.source.iter().all(|other| !is_same(old, other))
                && self.tables().all(|other| !is_same(later, other))
        })
    }

    /// Returns the objects that `old` writes and `new` does not.
    fn retired(&self, old: &ReplicatedTable, new: Option<&ReplicatedTable>) -> Result<Vec<RetiredObject>> {
        let target = self.current.target_of(old)?;
        let renamed_columns = self.later(old).map(|later| old.renamed_columns(later)).unwrap_or_default();
        let is_renamed = |column: &String| renamed_columns.iter().any(|(name, _)| name == column);
        let retired = |column: Option<&String>, is_renamed: bool| RetiredObject {
            target: target.clone(),
            column: column.cloned(),
            droppable: None,
            renamed: is_renamed.then(|| old.clone()),
        };
        let Some(new) = new else {
            let has_renamed_key = self.can_retire_tables && old.key.iter().any(is_renamed);
            return Ok(vec![retired(None, self.renamed_table(old).is_some() || has_renamed_key)]);
        };
        let lost = old.columns.iter().filter(|column| new.column(&column.name).is_none());
        Ok(lost.map(|column| retired(Some(&column.name), is_renamed(&column.name))).collect())
    }

    /// Returns whether `new` only regains columns that an earlier plan has retired.
    fn is_second_step(&self, old: &ReplicatedTable, new: Option<&ReplicatedTable>) -> Result<bool> {
        let target = self.current.target_of(old)?;
        let later = self.later(old);
        let is_returning = |column: &ReplicatedColumn| {
            let is_retired = |it: &RetiredObject| {
                let successor = || it.renamed.as_ref()?.successor(it.column.as_ref()?, later?);
                it.is(&target, Some(&column.name)) || successor().is_some_and(|renamed| renamed.name == column.name)
            };
            old.column(&column.name).is_none() && self.current.retired.iter().any(is_retired)
        };
        Ok(new.is_some_and(|new| new.columns.iter().filter(|column| !is_returning(column)).eq(&old.columns)))
    }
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

pub(super) fn follows_renames(current: &Replication) -> bool {
    matches!(current.discovery.target, TargetKind::Database(_)) && current.behavior != SchemaChangeBehavior::Ignore
}

/// Returns a table as the next plan has it, or `None` if its target must be created again.
fn continued(current: &Replication, old: &ReplicatedTable, new: &ReplicatedTable) -> Option<ReplicatedTable> {
    // A topic accepts any columns. The planner of the resync rejects another key.
    let fits = |before: &ReplicatedColumn, after: &ReplicatedColumn| match current.discovery.target {
        TargetKind::Topics => true,
        TargetKind::Lake => {
            can_widen(&before.target_type, &after.target_type) || can_widen(&after.target_type, &before.target_type)
        }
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
    let renamed = if follows_renames(current) { old.renamed_columns(new) } else { Vec::new() };
    let mut table = ReplicatedTable { history: ColumnHistory::default(), ..new.clone() };
    table.columns.retain(|after| match old.column(&after.name) {
        Some(before) => fits(before, after),
        None if renamed.iter().any(|(_, name)| *name == after.name) => false,
        None => current.behavior != SchemaChangeBehavior::Ignore || new.key.contains(&after.name),
    });
    if table.columns.len() < new.columns.len() {
        table.checksum.clear();
    }
    // A name stays omitted, because the running source would not halt if a column took it before the switch.
    let names = old.omitted.iter().chain(&new.omitted).flatten().chain(new.columns.iter().map(|column| &column.name));
    let omitted = names.filter(|name| table.column(name).is_none()).cloned().collect();
    table.omitted = new.omitted.is_some().then_some(omitted);
    Some(table)
}

fn is_wider_integer(before: &str, after: &str) -> bool {
    let rank = |name: &str| ["TINYINT", "SMALLINT", "INT", "BIGINT"].iter().position(|known| *known == name);
    rank(before).zip(rank(after)).is_some_and(|(before, after)| before < after)
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::replication::{CatalogIds, Discovery, TableStorage};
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
        ReplicatedTable { schema: "s".to_owned(), name: name.to_owned(), key, columns, ..ReplicatedTable::default() }
    }

    /// Gives a table an id, and numbers its columns.
    fn identified(id: u32, definition: &str) -> ReplicatedTable {
        let table = table(definition);
        let columns = table.columns.iter().map(|column| column.name.clone()).zip(1..).collect();
        ReplicatedTable { ids: Some(CatalogIds { table: id, columns }), ..table }
    }

    /// Returns the tables of each plan until the job follows `source`, and whether `exception` would allow the plan.
    fn plans(behavior: SchemaChangeBehavior, source: &[&str]) -> Vec<(Vec<ReplicatedTable>, bool)> {
        let source: Vec<_> = source.iter().copied().map(table).collect();
        plans_from(behavior, vec![table("t: id integer, v text")], &source)
    }

    fn replication(behavior: SchemaChangeBehavior, tables: Vec<ReplicatedTable>) -> Replication {
        Replication {
            database: String::new(),
            discovery: Discovery {
                schemas: String::new(),
                tables: String::new(),
                excluded: None,
                excluded_columns: None,
                included_columns: None,
                row_filters: Vec::new(),
                counts_rows: true,
                target: TARGET,
            },
            behavior,
            target_pattern: "{table}".to_owned(),
            source_keys: Vec::new(),
            target_keys: Vec::new(),
            tables,
            retired: Vec::new(),
            existing_rows: ExistingRows::default(),
            prefilled: Vec::new(),
            parked: Vec::new(),
        }
    }

    fn plans_from(
        behavior: SchemaChangeBehavior,
        tables: Vec<ReplicatedTable>,
        source: &[ReplicatedTable],
    ) -> Vec<(Vec<ReplicatedTable>, bool)> {
        let mut current = replication(behavior, tables);
        let step = || {
            let evolution = evolve(&current, source, &Constraints::default()).unwrap();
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
    fn a_renamed_object_returns_in_the_second_plan_unless_a_name_is_reused() {
        let steps = |old: &[&str], new: &[&str]| {
            let tables =
                |definitions: &[&str]| (1..).zip(definitions).map(|(id, it)| identified(id, it)).collect::<Vec<_>>();
            let names = |table: &ReplicatedTable| {
                table.columns.iter().fold(table.name.clone(), |names, it| names + " " + &it.name)
            };
            let shown = |(tables, is_allowed): (Vec<_>, bool)| {
                (tables.iter().map(names).collect::<Vec<_>>().join(", "), is_allowed)
            };
            plans_from(SchemaChangeBehavior::Lenient, tables(old), &tables(new))
                .into_iter()
                .map(shown)
                .collect::<Vec<_>>()
        };
        let both = ["a: id integer", "t: id integer, v text"];
        let two = |first: &str, second: &str| [(first.to_owned(), false), (second.to_owned(), true)];
        assert_eq!(steps(&both, &[both[0], "t: id integer, w text"]), two("a id, t id", "a id, t id w"));
        assert_eq!(steps(&both, &[both[0], "t: k integer, v text"]), two("a id", "a id, t k v"));
        assert_eq!(steps(&both, &[both[0], "u: id integer, v text"]), two("a id", "a id, u id v"));
        assert_eq!(steps(&both, &[both[0], "t: id integer, w text, v text"]), [("a id, t id w v".to_owned(), false)]);
        assert_eq!(steps(&both[..1], &["b: id integer"]), [("b id".to_owned(), false)]);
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

    /// Like [`identified`], with the facts that a PostgreSQL source gives. A column named `_` has been dropped.
    fn stored(id: u32, definition: &str) -> ReplicatedTable {
        let mut table = identified(id, definition);
        table.columns.retain(|column| column.name != "_");
        table.ids.iter_mut().for_each(|ids| ids.columns.retain(|name, _| name != "_"));
        ReplicatedTable { omitted: Some(BTreeSet::new()), storage: Some(TableStorage::default()), ..table }
    }

    /// Follows one table through its `versions`, and returns for each plan whether it copies the table.
    fn copies(versions: &[ReplicatedTable]) -> Vec<bool> {
        let mut current = replication(SchemaChangeBehavior::Lenient, versions[..1].to_vec());
        let mut copies = Vec::new();
        for version in versions.iter().flat_map(|version| [version; 3]) {
            let evolution = evolve(&current, std::slice::from_ref(version), &Constraints::default()).unwrap();
            copies.extend((!evolution.is_empty()).then_some(evolution.continued.is_empty()));
            current = evolution.next;
        }
        copies
    }

    #[test]
    fn a_table_is_copied_unless_its_values_are_known_to_be_unchanged() {
        let version = |columns: &str| stored(1, &format!("t: id integer, {columns}"));
        let first = version("v character varying(3)");
        let grown = version("v character varying(3), w text");
        let with_storage = |files: &str, filled: &str| ReplicatedTable {
            storage: Some(TableStorage { files: files.to_owned(), filled_columns: [filled.to_owned()].into() }),
            ..grown.clone()
        };
        let omitting = |omitted| ReplicatedTable { omitted, ..first.clone() };
        for (index, (versions, expected)) in [
            (vec![first.clone(), grown.clone(), version("v text, w text"), version("_ text, w text")], vec![false; 3]),
            (vec![first.clone(), with_storage("rewritten", "")], vec![true]),
            (vec![first.clone(), with_storage("", "w")], vec![true]),
            (vec![omitting(None), grown.clone()], vec![true]),
            (vec![omitting(Some(["w".to_owned()].into())), grown.clone()], vec![true]),
            (vec![version("v text"), first], vec![true]),
            (vec![version("v text"), version("_ text, v text")], vec![true]),
            (vec![version("v text"), version("w text"), version("w text, v text")], vec![false, false, true]),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(copies(&versions), expected, "case {index}");
        }
    }

    #[test]
    fn a_parked_table_returns_with_the_changes_that_it_has_missed() {
        let tables = vec![stored(1, "a: id integer"), stored(2, "t: id integer, v text")];
        let source = [tables[0].clone(), stored(2, "t: id integer, _ text")];
        let blocked = Obstacles([("s.t".to_owned(), Error::invalid("rejected"))].into());
        let constraints = Constraints { blocked, ..Constraints::default() };
        let parked =
            evolve(&replication(SchemaChangeBehavior::Lenient, tables.clone()), &source, &constraints).unwrap();
        assert_eq!(
            (parked.is_empty(), &parked.next.tables[..], &parked.next.parked[..]),
            (false, &tables[..1], &tables[1..])
        );
        assert!(evolve(&parked.next, &source, &constraints).unwrap().is_empty());
        let returned = evolve(&parked.next, &source, &Constraints::default()).unwrap();
        assert_eq!(returned.added, ["s.t"]);
        assert!(returned.next.parked.is_empty() && returned.next.retired[0].is(r#""t""#, Some("v")));
    }
}
