//! Applies the staged changes of several PostgreSQL tables as a whole, without knowing an order in which they are valid.
//!
//! The first of these methods that succeeds is used:
//!
//! 1. One statement per table and step, as in [`super::apply`].
//! 2. One statement for all tables. PostgreSQL checks foreign keys at its end, so cycles and changed keys are accepted.
//! 3. The same, after a replay of the earlier changes of each key. PostgreSQL checks unique keys row by row, so rows can
//!    exchange their values only as they did in the source, through intermediate ones.
//!
//! Invariant: every method ends with the last change of each key, so a replay cannot affect the result.

use std::collections::{BTreeMap, BTreeSet};

use weir_connector_kinds::replication::is_fault_of_table;
use weir_database_client::{ForeignKey, Session, TableName, is_caused_by_rows, is_lock_timeout, parents_first};
use weir_types::{Code, Error, Result};

use super::apply::{REJECTIONS_MAX, attempt_unless};
use super::spelling::{self, OtherSpelling};
use super::staged_changes::{StagedChanges, StatementPart};

/// The changes of a table, with the foreign keys that reference it.
pub(super) struct LinkedChanges<'a> {
    pub(super) changes: StagedChanges<'a>,
    pub(super) references: Vec<Reference>,
}

/// A foreign key of any table, which need not have changes.
pub(super) struct Reference {
    pub(super) child: TableName,
    pub(super) key: ForeignKey,
    /// Whether the delete of a parent changes its children.
    acts_on_delete: bool,
    acts_on_update: bool,
}

impl Reference {
    /// Returns whether the child has a row with one of `values` that its `changes` leave as it is.
    async fn is_used(&self, session: &mut Session, values: &str, changes: Option<&StagedChanges<'_>>) -> Result<bool> {
        // Most commits release no value, and the child may lack an index for the second query.
        if !finds_row(session, &format!("SELECT 1 FROM ({values}) AS weir_released")).await? {
            return Ok(false);
        }
        let dialect = session.dialect();
        let child = dialect.quote_table(&self.child);
        let own = dialect.quote_list(&Vec::from_iter(self.key.columns.iter().map(|(own, _)| own.clone())));
        let changes = changes.filter(|changes| !changes.key().is_empty());
        let is_replaced = changes.map_or_else(|| "false".to_owned(), |changes| changes.replaces_reference(&self.key));
        finds_row(session, &format!("SELECT 1 FROM {child} WHERE ({own}) IN ({values}) AND NOT {is_replaced}")).await
    }
}

/// The effect of a foreign key's action on its child.
pub(super) enum Action {
    /// The child's own changes have the same effect, or there is none.
    Confirmed,
    /// It would change rows whose referenced values only pass to other rows of the parent.
    OnMovedValues,
    Unconfirmed,
}

impl LinkedChanges<'_> {
    /// Returns whether a referenced value can pass from one staged key to another.
    fn can_move(&self, reference: &Reference) -> bool {
        let key = self.changes.key();
        let referenced: BTreeSet<&String> = reference.key.columns.iter().map(|(_, referenced)| referenced).collect();
        referenced != key.iter().map(|column| &column.name).collect() || key.into_iter().any(spelling::has_spellings)
    }

    /// Returns whether the writes can change the rows of a child, whose own writes must therefore follow them.
    pub(super) fn updates_child(&self, reference: &Reference) -> bool {
        reference.acts_on_update && self.can_move(reference)
    }

    /// Finds out whether the action of a reference would change a row of its child in a way that the child's own `changes` do not.
    pub(super) async fn action_on(
        &self,
        session: &mut Session,
        reference: &Reference,
        changes: Option<&StagedChanges<'_>>,
    ) -> Result<Action> {
        let Reference { key, acts_on_delete, .. } = reference;
        let updates = self.updates_child(reference);
        if !self.is_keyed() || !(*acts_on_delete || updates) {
            return Ok(Action::Confirmed);
        }
        let released = self.changes.released_values(key, *acts_on_delete, updates);
        if !reference.is_used(session, &released, changes).await? {
            // A written row may mean the new owner of a value that can move.
            let written = changes.filter(|it| !it.key().is_empty() && !self.can_move(reference));
            return match written.and_then(|changes| changes.written_references(key, &released)) {
                Some(query) if finds_row(session, &query).await? => Ok(Action::Unconfirmed),
                _ => Ok(Action::Confirmed),
            };
        }
        match self.changes.written_values(key).filter(|_| self.can_move(reference)) {
            Some(written) if !reference.is_used(session, &format!("{released} EXCEPT {written}"), changes).await? => {
                Ok(Action::OnMovedValues)
            }
            _ => Ok(Action::Unconfirmed),
        }
    }

    /// Returns whether `ON DELETE` may act on a row for which `ON UPDATE` is meant. A changed key arrives as a delete and a write.
    pub(super) async fn may_confuse_actions(&self, session: &mut Session, reference: &Reference) -> Result<bool> {
        if !(self.is_keyed() && reference.acts_on_delete && reference.acts_on_update) {
            return Ok(false);
        }
        reference.is_used(session, &self.changes.values_of_changed_keys(&reference.key), None).await
    }

    pub(super) fn is_keyed(&self) -> bool {
        !self.changes.key().is_empty()
    }

    fn children(&self) -> Vec<(TableName, ForeignKey)> {
        self.references.iter().map(|reference| (reference.child.clone(), reference.key.clone())).collect()
    }

    pub(super) fn write(&self) -> String {
        self.changes.write(OtherSpelling::Reject)
    }
}

/// Reads the references to the targets, and returns the tables with parents first.
pub(super) async fn link<'a>(session: &mut Session, changes: &[StagedChanges<'a>]) -> Result<Vec<LinkedChanges<'a>>> {
    let targets: Vec<TableName> = changes.iter().map(StagedChanges::target).collect();
    let mut tables = Vec::new();
    let mut parents = vec![Vec::new(); changes.len()];
    for (parent, own) in changes.iter().enumerate() {
        let references = references(session, &targets[parent]).await?;
        for child in (0..targets.len()).filter(|child| references.iter().any(|it| it.child == targets[*child])) {
            parents[child].push(parent);
        }
        tables.push(Some(LinkedChanges { changes: own.clone(), references }));
    }
    Ok(parents_first(&parents).into_iter().filter_map(|table| tables[table].take()).collect())
}

async fn references(session: &mut Session, parent: &TableName) -> Result<Vec<Reference>> {
    let dialect = session.dialect();
    let query = format!(
        "SELECT k.oid, nspname, relname, confdeltype NOT IN ('a', 'r'), confupdtype NOT IN ('a', 'r'), own.attname, referenced.attname
         FROM pg_constraint k JOIN pg_class c ON c.oid = coalesce(pg_partition_root(conrelid), conrelid)
            JOIN pg_namespace n ON n.oid = relnamespace CROSS JOIN unnest(conkey, confkey) AS pair (own_number, referenced_number)
            JOIN pg_attribute own ON own.attrelid = conrelid AND own.attnum = own_number
            JOIN pg_attribute referenced ON referenced.attrelid = confrelid AND referenced.attnum = referenced_number
         WHERE contype = 'f' AND confrelid = to_regclass({}) ORDER BY 1",
        dialect.literal(&dialect.quote_table(parent))
    );
    let parts: Vec<[String; 7]> =
        session.text_rows(&query).await?.into_iter().filter_map(|row| row.try_into().ok()).collect();
    let reference = |parts: &[[String; 7]]| {
        let [_, schema, name, on_delete, on_update, ..] = &parts[0];
        let columns = parts.iter().map(|[.., own, referenced]| (own.clone(), referenced.clone())).collect();
        Reference {
            child: TableName::new(schema, name),
            key: ForeignKey { parent: parent.clone(), columns },
            acts_on_delete: on_delete == "t",
            acts_on_update: on_update == "t",
        }
    };
    Ok(parts.chunk_by(|one, next| one[0] == next[0]).map(reference).collect())
}

/// Returns the tables that a change of `table` can reach through the actions of foreign keys.
pub(super) async fn reached_by_actions(session: &mut Session, table: &TableName) -> Result<Vec<TableName>> {
    let dialect = session.dialect();
    let query = format!(
        "WITH RECURSIVE reached (id) AS (SELECT to_regclass({})::oid UNION SELECT coalesce(pg_partition_root(conrelid), conrelid)::oid
            FROM pg_constraint JOIN reached ON confrelid = id
            WHERE contype = 'f' AND (confdeltype NOT IN ('a', 'r') OR confupdtype NOT IN ('a', 'r')))
         SELECT nspname, relname FROM reached JOIN pg_class c ON c.oid = id JOIN pg_namespace n ON n.oid = relnamespace",
        dialect.literal(&dialect.quote_table(table))
    );
    let rows = session.text_rows(&query).await?.into_iter().filter_map(|row| <[String; 2]>::try_from(row).ok());
    Ok(rows.map(|[schema, name]| TableName::new(&schema, &name)).collect())
}

/// Applies all changes of `tables`, which are ordered with parents first, or else none. Returns the reason for a rejection.
pub(super) async fn apply(session: &mut Session, tables: &[&LinkedChanges<'_>]) -> Result<Option<Error>> {
    let can_be_joined = can_be_joined(tables);
    let must_be_joined = can_be_joined && updates_keys(tables) && !would_cascade_wrongly(session, tables).await?;
    let mut statements = if must_be_joined { simultaneous(tables, &BTreeMap::new()) } else { stepwise(tables) };
    let Some(mut error) = attempt(session, &statements).await? else { return Ok(None) };
    if !is_caused_by_rows(&error) || !can_be_joined {
        return Ok(Some(error));
    }
    if !must_be_joined && !would_cascade_wrongly(session, tables).await? {
        let simultaneous = simultaneous(tables, &BTreeMap::new());
        match attempt(session, &simultaneous).await? {
            None => return Ok(None),
            Some(cause) if is_caused_by_rows(&cause) => (statements, error) = (simultaneous, cause),
            // A table with rules cannot be part of such a statement.
            Some(_) => {}
        }
    }
    // A sink with an error mode has its own use for the earlier changes.
    if !is_conflict(&error) || tables.iter().any(|table| table.changes.skips_rejected()) {
        return Ok(Some(error));
    }
    session.execute("SAVEPOINT weir_replay").await?;
    let mut rejection = Some(error);
    // Thousands of changes can violate a foreign key until the last statement, so they are divided only if necessary.
    for divides in [is_conflict, is_caused_by_rows] {
        let has_omitted = replay(session, tables, divides).await?;
        rejection = attempt(session, &statements).await?;
        let Some(error) = &rejection else { break };
        session.execute("ROLLBACK TO SAVEPOINT weir_replay").await?;
        if !has_omitted || !is_conflict(error) {
            break;
        }
    }
    session.execute("RELEASE SAVEPOINT weir_replay").await?;
    Ok(rejection)
}

/// Runs statements. If they fail because of a table, it undoes them and returns the reason.
pub(super) async fn attempt(session: &mut Session, statements: &[String]) -> Result<Option<Error>> {
    attempt_unless(session, statements, is_of_table).await
}

/// Returns whether the tables have different targets, because one statement cannot change a row twice.
pub(super) fn can_be_joined(tables: &[&LinkedChanges<'_>]) -> bool {
    tables.iter().map(|table| table.changes.target()).collect::<BTreeSet<_>>().len() == tables.len()
}

fn is_of_table(error: &Error) -> bool {
    is_fault_of_table(error) || is_lock_timeout(error)
}

pub(super) fn is_conflict(error: &Error) -> bool {
    error.code == Code::AlreadyExists
}

fn stepwise(tables: &[&LinkedChanges<'_>]) -> Vec<String> {
    let deletes = |is_referenced: bool| {
        let keyed = tables.iter().rev().filter(|table| table.is_keyed());
        keyed.filter(move |table| table.references.is_empty() != is_referenced).map(|table| table.changes.delete(&[]))
    };
    // In a cycle, a child is written before the update of its parent reaches it.
    let is_updated_later = |index: &usize| is_updated_by(tables[*index], &tables[*index..]);
    let writes = (0..tables.len()).chain((0..tables.len()).filter(is_updated_later)).map(|index| tables[index].write());
    deletes(false).chain(writes).chain(deletes(true)).collect()
}

/// Returns whether `ON UPDATE CASCADE` can overwrite the writes of a child, which may mean the new owner of a value.
fn is_updated_by(child: &LinkedChanges<'_>, parents: &[&LinkedChanges<'_>]) -> bool {
    let target = child.changes.target();
    let updates =
        |parent: &&LinkedChanges<'_>| parent.references.iter().any(|it| it.child == target && parent.updates_child(it));
    child.is_keyed() && parents.iter().any(updates)
}

/// Returns whether `ON UPDATE CASCADE` can change the key of a referenced table. A later delete would then miss its row.
fn updates_keys(tables: &[&LinkedChanges<'_>]) -> bool {
    let mut references =
        tables.iter().flat_map(|parent| parent.references.iter().filter(|it| parent.updates_child(it)));
    references.any(|reference| {
        let children = tables.iter().filter(|it| it.changes.target() == reference.child && !it.references.is_empty());
        let mut key = children.flat_map(|child| child.changes.key());
        key.any(|column| reference.key.columns.iter().any(|(own, _)| *own == column.name))
    })
}

/// Returns the statements that apply the changes of `tables` at once. A target among the `replacements` has its own parts.
pub(super) fn simultaneous(
    tables: &[&LinkedChanges<'_>],
    replacements: &BTreeMap<TableName, Vec<StatementPart>>,
) -> Vec<String> {
    let others = || tables.iter().filter(|table| !replacements.contains_key(&table.changes.target()));
    let deletes = others().filter(|table| table.is_keyed()).map(|table| table.changes.delete(&[]));
    let parts = deletes.chain(others().map(|table| table.write())).enumerate();
    let parts = parts.map(|(index, part)| (format!("weir_{index}"), format!("{part} RETURNING 1")));
    let parts: Vec<_> = parts.chain(replacements.values().flatten().cloned()).collect();
    let mut statements = vec![in_one_statement(&parts)];
    // ON UPDATE CASCADE runs after that statement.
    statements.extend(tables.iter().filter(|table| is_updated_by(table, tables)).map(|table| table.write()));
    statements
}

pub(super) fn in_one_statement(parts: &[StatementPart]) -> String {
    let definitions: Vec<String> = parts.iter().map(|(name, part)| format!("{name} AS ({part})")).collect();
    // Reading the results runs the parts in their order, so that the deletes release the values of unique keys.
    let counts: Vec<String> = parts.iter().map(|(name, _)| format!("(SELECT count(*) FROM {name})")).collect();
    format!("WITH {} SELECT {}", definitions.join(", "), counts.join(" + "))
}

/// Returns whether a deleted row can leave a referenced value to a written one, whose children the delete would then change.
pub(super) async fn would_cascade_wrongly(session: &mut Session, tables: &[&LinkedChanges<'_>]) -> Result<bool> {
    for table in tables.iter().filter(|table| table.is_keyed()) {
        for reference in table.references.iter().filter(|it| it.acts_on_delete && table.can_move(it)) {
            if finds_row(session, &table.changes.inherited_values(&reference.key)).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether a query has a row, or cannot be run because of a table. A lock remains an error.
async fn finds_row(session: &mut Session, query: &str) -> Result<bool> {
    session.execute("SAVEPOINT weir_query").await?;
    let is_found = match session.strings(&format!("{query} LIMIT 1")).await {
        Err(error) if is_fault_of_table(&error) => true,
        rows => !rows?.is_empty(),
    };
    session.execute("ROLLBACK TO SAVEPOINT weir_query; RELEASE SAVEPOINT weir_query").await?;
    Ok(is_found)
}

/// Applies as many changes as possible in the order of their arrival. A rejected part is halved if `divides` accepts the
/// error. Returns whether any other part has been omitted.
async fn replay(session: &mut Session, tables: &[&LinkedChanges<'_>], divides: fn(&Error) -> bool) -> Result<bool> {
    let keyed = || tables.iter().filter(|table| table.is_keyed());
    for table in keyed().rev() {
        attempt(session, &[table.changes.delete(&table.children())]).await?;
    }
    let mut rejections = 0;
    let mut has_omitted = false;
    for table in keyed() {
        let children = table.children();
        let statements = |part: &StagedChanges<'_>| [part.delete(&children), part.write(OtherSpelling::Reject)];
        if attempt(session, &statements(&table.changes)).await?.is_none_or(|error| !is_conflict(&error)) {
            continue;
        }
        let mut stack = vec![table.changes.clone()];
        let mut rejected_before = usize::MAX;
        loop {
            let mut rejected = Vec::new();
            while rejections < REJECTIONS_MAX
                && let Some(part) = stack.pop()
            {
                match (attempt(session, &statements(&part)).await?, part.halves()) {
                    (None, _) => {}
                    (Some(error), _) if !divides(&error) => has_omitted = true,
                    (Some(_), Some([first, second])) => stack.extend([second, first]),
                    (Some(_), None) => {
                        rejections += 1;
                        rejected.push(part);
                    }
                }
            }
            if rejected.is_empty() || rejected.len() == rejected_before {
                break;
            }
            // The next pass runs backwards, so it resolves a whole chain in which each change needs the following one.
            rejected_before = rejected.len();
            stack = rejected;
        }
    }
    Ok(has_omitted)
}
