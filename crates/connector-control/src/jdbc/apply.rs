//! Applies the staged changes of several tables in an order that their foreign keys and unique keys accept.
//!
//! One statement per table and step normally suffices:
//!
//! 1. Delete from the tables that no other one references, which releases the values of their unique keys.
//! 2. Write to all tables, parents first.
//! 3. Delete from the referenced tables, children first. No cascade can now reach a row that was moving to another parent.
//!
//! The order within a table matters if the table references itself, or if a unique value moves between rows. A rejected
//! statement is therefore split into halves, and single changes that are still rejected are tried again after the others.
//!
//! In PostgreSQL, that search is needed only if the changes cannot be applied [as a whole](super::joint_changes).
//!
//! A change that no order makes acceptable is an error, unless its table has an error mode. It is then skipped, and the
//! preceding change of its key takes its place.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use weir_database_client::{Dialect, ForeignKey, Session, TableName, foreign_keys, is_caused_by_rows, parents_first};
use weir_types::dead_letters::{ERROR_MODE, ERROR_PERCENT_MAX};
use weir_types::{Code, Error, Result};

use super::joint_changes;
use super::spelling::{self, OtherSpelling};
use super::staged_changes::{REJECTED, SUPERSEDED, StagedChanges, names};
use super::staging::parse_number;

/// The number of rejected statements after which the search for an order ends. Skipped changes do not count.
pub(super) const REJECTIONS_MAX: usize = 4096;
/// The number of characters of a value that an error quotes.
const QUOTED_CHARACTERS_MAX: usize = 64;

/// A single change, and the reason why the database has rejected it.
type Rejection<'a> = (StagedChanges<'a>, Error);

/// Applies changes in the session's open transaction, which must be rolled back after an error. Returns the changes that
/// it has skipped.
pub(super) async fn apply<'a>(session: &mut Session, changes: &[StagedChanges<'a>]) -> Result<Vec<Rejection<'a>>> {
    if session.dialect() != Dialect::Postgres {
        return apply_in_order(session, changes).await;
    }
    session.execute("SET CONSTRAINTS ALL DEFERRED").await?;
    if !changes.iter().any(StagedChanges::skips_rejected) {
        return apply_in_order(session, changes).await;
    }
    // Only an immediate check tells which change violates a constraint. The others stay deferred as long as possible.
    session.execute("SAVEPOINT weir_deferred").await?;
    let mut immediate = Vec::<String>::new();
    loop {
        let skipped = apply_in_order(session, changes).await?;
        if immediate.iter().any(|name| name == "ALL") || !is_violated(session, "ALL").await? {
            return Ok(skipped);
        }
        let known = immediate.len();
        for name in deferrable_constraints(session, changes).await? {
            if !immediate.contains(&name) && is_violated(session, &name).await? {
                immediate.push(name);
            }
        }
        if immediate.len() == known {
            immediate = vec!["ALL".to_owned()];
        }
        let names = immediate.join(", ");
        session.execute(&format!("ROLLBACK TO SAVEPOINT weir_deferred; SET CONSTRAINTS {names} IMMEDIATE")).await?;
    }
}

/// Returns the qualified names of the deferrable constraints that the changes can violate in PostgreSQL.
async fn deferrable_constraints(session: &mut Session, changes: &[StagedChanges<'_>]) -> Result<Vec<String>> {
    let dialect = session.dialect();
    let mut tables = Vec::new();
    for table in changes {
        tables.push(format!("to_regclass({})", dialect.literal(&dialect.quote_table(&table.target()))));
    }
    let tables = tables.join(", ");
    let query = format!(
        "SELECT DISTINCT format('%I.%I', nspname, conname) FROM pg_constraint JOIN pg_namespace n ON n.oid = connamespace \
         WHERE condeferrable AND has_schema_privilege(n.oid, 'USAGE') AND (conrelid IN ({tables}) OR confrelid IN ({tables}))"
    );
    session.strings(&query).await
}

/// Checks deferred constraints, which remain deferred.
async fn is_violated(session: &mut Session, constraints: &str) -> Result<bool> {
    let check = format!("SAVEPOINT weir_check; SET CONSTRAINTS {constraints} IMMEDIATE");
    let is_violated = match session.execute(&check).await {
        Err(error) if is_caused_by_rows(&error) => true,
        result => result.map(|()| false)?,
    };
    session.execute("ROLLBACK TO SAVEPOINT weir_check; RELEASE SAVEPOINT weir_check").await?;
    Ok(is_violated)
}

async fn apply_in_order<'a>(session: &mut Session, changes: &[StagedChanges<'a>]) -> Result<Vec<Rejection<'a>>> {
    if session.dialect() == Dialect::Postgres {
        let tables = joint_changes::link(session, changes).await?;
        match joint_changes::apply(session, &Vec::from_iter(&tables)).await? {
            None => return Ok(Vec::new()),
            Some(error) if !is_rejection(&error) => return Err(error),
            Some(_) => {}
        }
    }
    let mut tables: Vec<_> =
        changes.iter().map(|changes| TableChanges { changes: changes.clone(), children: Vec::new() }).collect();
    let mut parents = vec![Vec::new(); changes.len()];
    for (child, own) in changes.iter().enumerate() {
        for key in foreign_keys(session, &own.target()).await? {
            for parent in (0..changes.len()).filter(|parent| changes[*parent].target() == key.parent) {
                parents[child].push(parent);
                tables[parent].children.push((own.target(), key.clone()));
            }
        }
    }
    let ordered: Vec<_> = parents_first(&parents).into_iter().map(|table| &tables[table]).collect();
    let keyed: Vec<_> = ordered.iter().copied().rev().filter(|table| !table.changes.key().is_empty()).collect();
    let (leaves, referenced): (Vec<&TableChanges<'_>>, Vec<_>) =
        keyed.iter().partition(|table| table.children.is_empty());
    let mut search = OrderSearch { session, keyed, rejections: 0, skipped: Vec::new(), has_substituted: false };
    search.run(Step::Delete, &leaves).await?;
    search.run(Step::Write, &ordered).await?;
    search.run(Step::Delete, &referenced).await?;
    Ok(search.skipped.into_iter().map(|skipped| skipped.rejection).collect())
}

/// Runs statements. After an error that `is_rejection` accepts, it undoes them and returns that error.
pub(super) async fn attempt_unless(
    session: &mut Session,
    statements: &[String],
    is_rejection: fn(&Error) -> bool,
) -> Result<Option<Error>> {
    session.execute("SAVEPOINT weir").await?;
    let mut rejection = None;
    for statement in statements {
        match session.execute(statement).await {
            Err(error) if is_rejection(&error) => {
                session.execute("ROLLBACK TO SAVEPOINT weir").await?;
                rejection = Some(error);
                break;
            }
            result => result?,
        }
    }
    session.execute("RELEASE SAVEPOINT weir").await?;
    Ok(rejection)
}

fn is_rejection(error: &Error) -> bool {
    matches!(error.code, Code::InvalidArgument | Code::AlreadyExists)
}

struct TableChanges<'a> {
    changes: StagedChanges<'a>,
    /// The changed tables that reference this one.
    children: Vec<(TableName, ForeignKey)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Delete,
    Write,
}

impl Step {
    fn statement(self, changes: &StagedChanges<'_>) -> String {
        match self {
            Self::Delete => changes.delete(&[]),
            Self::Write => changes.write(OtherSpelling::Reject),
        }
    }
}

/// Returns whether a change may be skipped. A broken trigger, for example, blocks the commit in any mode.
fn is_skippable(changes: &StagedChanges<'_>, error: &Error) -> bool {
    changes.skips_rejected() && is_caused_by_rows(error)
}

fn limit_exceeded(changes: &StagedChanges<'_>, percent: u64, example: &Error) -> Error {
    let message = format!("more than {percent}% of the rows for database table {} are rejected", changes.target());
    let reason = example.detail.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    Error::new(Code::MalformedRecord, message)
        .with_detail(format!("For example: {}{reason}", example.message))
        .with_hint(format!(
            "A commit is retried until you correct the constraint. To skip the rows instead, run `weir suspend` unless the \
             job has failed, give the table the option '{ERROR_PERCENT_MAX}' = '100', and run `weir resume` with the new script."
        ))
}

struct OrderSearch<'s, 'a> {
    session: &'s mut Session,
    /// The tables that have a key, children first.
    keyed: Vec<&'s TableChanges<'a>>,
    rejections: usize,
    /// The changes of one key are adjacent, from the last one.
    skipped: Vec<SkippedChange<'a>>,
    /// Whether a substitute has been applied since the skipped changes were last tried.
    has_substituted: bool,
}

struct SkippedChange<'a> {
    rejection: Rejection<'a>,
    step: Step,
    /// Whether it was tried in place of the preceding skipped change.
    is_substitute: bool,
}

impl<'a> OrderSearch<'_, 'a> {
    async fn run(&mut self, step: Step, tables: &[&TableChanges<'a>]) -> Result<()> {
        let statements: Vec<String> = tables.iter().map(|table| step.statement(&table.changes)).collect();
        if statements.is_empty() || self.attempt(&statements).await?.is_none() {
            return Ok(());
        }
        for table in &self.keyed {
            self.session.execute(&table.changes.discard_superseded()).await?;
        }
        let mut stack: Vec<_> = tables.iter().rev().map(|table| table.changes.clone()).collect();
        let mut rejected_before = usize::MAX;
        let mut is_first_pass = true;
        loop {
            if step == Step::Write {
                let deletes: Vec<_> = self.keyed.iter().map(|table| table.changes.delete(&table.children)).collect();
                self.attempt(&deletes).await?;
            }
            let mut rejected = self.pass(step, stack, std::mem::take(&mut is_first_pass)).await?;
            let blocking = rejected.iter().find(|(change, error)| !is_skippable(change, error));
            let Some((change, error)) = blocking.or(rejected.first()).cloned() else {
                return self.retry_skipped().await;
            };
            let is_stuck = rejected.len() == rejected_before;
            rejected_before = rejected.len();
            // The changes of later tables may succeed once substitutes have been applied to this one.
            let skippable = tables.iter().map(|table| &table.changes).find(|table| {
                rejected
                    .iter()
                    .any(|(change, error)| is_skippable(change, error) && change.staging() == table.staging())
            });
            if self.rejections > REJECTIONS_MAX || (is_stuck && skippable.is_none()) {
                return Err(self.explain(step, &change, error).await?);
            }
            if is_stuck && let Some(table) = skippable {
                rejected = self.skip_changes(step, table, rejected).await?;
                rejected_before = usize::MAX;
            }
            // The next pass runs backwards, so it resolves a whole chain in which each change needs the following one.
            stack = rejected.into_iter().map(|(change, _)| change).collect();
        }
    }

    /// Applies as many changes as possible, and returns single changes that were rejected.
    async fn pass(
        &mut self,
        step: Step,
        mut stack: Vec<StagedChanges<'a>>,
        is_first: bool,
    ) -> Result<Vec<Rejection<'a>>> {
        let mut rejected = Vec::new();
        let mut accepted = 0;
        while (rejected.is_empty() || self.rejections <= REJECTIONS_MAX)
            && let Some(changes) = stack.pop()
        {
            let Some(error) = self.attempt(&[step.statement(&changes)]).await? else {
                accepted += changes.count();
                continue;
            };
            // The job would fail on these rows anyway, and finding each of them could take hours.
            let failed = rejected.len() as u64;
            if let Some(percent) = changes.error_percent_max
                && is_first
                && rejected.len() > REJECTIONS_MAX
                && failed * 100 > percent.saturating_mul(failed + accepted)
            {
                return Err(limit_exceeded(&changes, percent, &error));
            }
            self.rejections += usize::from(!is_skippable(&changes, &error));
            match changes.halves() {
                Some([first, second]) => stack.extend([second, first]),
                None => rejected.push((changes, error)),
            }
        }
        Ok(rejected)
    }

    /// Skips rejected changes of one table, and returns the remaining ones. Changes that have substitutes are skipped
    /// before the others, which may reference the substitutes.
    async fn skip_changes(
        &mut self,
        step: Step,
        table: &StagedChanges<'a>,
        rejected: Vec<Rejection<'a>>,
    ) -> Result<Vec<Rejection<'a>>> {
        let (mut own, mut remaining): (Vec<_>, Vec<_>) = rejected
            .into_iter()
            .partition(|(change, error)| is_skippable(change, error) && change.staging() == table.staging());
        let positions: BTreeSet<_> = own.iter().map(|(change, _)| change.position()).collect();
        let mut substitutes = self.substitutes(table, &positions).await?;
        if !substitutes.is_empty() {
            remaining.extend(own.extract_if(.., |(change, _)| !substitutes.contains_key(&change.position())));
        }
        for (change, error) in own {
            let earlier = substitutes.remove(&change.position()).unwrap_or_default();
            self.skip(step, (change, error), false).await?;
            for (step, writer, row) in earlier {
                let substitute = table.single(writer, row);
                self.session.execute(&substitute.add_to_state(-SUPERSEDED)).await?;
                match self.attempt(&[step.statement(&substitute)]).await? {
                    None => {
                        self.has_substituted = true;
                        break;
                    }
                    Some(error) if is_caused_by_rows(&error) => self.skip(step, (substitute, error), true).await?,
                    Some(error) => return Err(error),
                }
            }
        }
        Ok(remaining)
    }

    async fn skip(&mut self, step: Step, (change, error): Rejection<'a>, is_substitute: bool) -> Result<()> {
        let error = self.reason(step, &change, error).await?;
        self.session.execute(&change.add_to_state(REJECTED)).await?;
        self.skipped.push(SkippedChange { rejection: (change, error), step, is_substitute });
        Ok(())
    }

    /// Applies the skipped changes that substitutes have made acceptable, as when two rows exchange a unique value
    /// through a third one.
    async fn retry_skipped(&mut self) -> Result<()> {
        while std::mem::take(&mut self.has_substituted) {
            let mut is_superseded = false;
            for skipped in std::mem::take(&mut self.skipped) {
                is_superseded &= skipped.is_substitute;
                if is_superseded {
                    continue;
                }
                let change = &skipped.rejection.0;
                self.session.execute(&change.add_to_state(-REJECTED)).await?;
                if self.attempt(&[skipped.step.statement(change)]).await?.is_none() {
                    is_superseded = true;
                    self.has_substituted = true;
                } else {
                    self.session.execute(&change.add_to_state(REJECTED)).await?;
                    self.skipped.push(skipped);
                }
            }
        }
        Ok(())
    }

    /// Returns the step, the writer and the number of the changes that those at `positions` supersede, from the last one.
    async fn substitutes(
        &mut self,
        table: &StagedChanges<'a>,
        positions: &BTreeSet<(u64, u64)>,
    ) -> Result<BTreeMap<(u64, u64), Vec<(Step, u64, u64)>>> {
        let mut substitutes = BTreeMap::<_, Vec<_>>::new();
        if table.key().is_empty() {
            return Ok(substitutes);
        }
        let query = table.superseded();
        let mut rows = self.session.query(&query).await?;
        while let Some(row) = rows.try_next().await? {
            let mut numbers = Vec::new();
            for value in row.fields().iter().flatten() {
                numbers.push(parse_number(&String::from_utf8_lossy(value))?);
            }
            if let [last_writer, last_row, writer, row, kind] = numbers[..]
                && positions.contains(&(last_writer, last_row))
            {
                let step = if kind == 1 { Step::Delete } else { Step::Write };
                substitutes.entry((last_writer, last_row)).or_default().push((step, writer, row));
            }
        }
        Ok(substitutes)
    }

    /// Runs statements. If the database rejects a row, it undoes them and returns the reason.
    async fn attempt(&mut self, statements: &[String]) -> Result<Option<Error>> {
        attempt_unless(self.session, statements, is_rejection).await
    }

    /// Replaces the error of a single change whose key the target has in another spelling.
    async fn reason(&mut self, step: Step, change: &StagedChanges<'_>, error: Error) -> Result<Error> {
        let has_spellings = change.key().iter().any(|column| spelling::has_spellings(column));
        if step != Step::Write || error.code != Code::AlreadyExists || !has_spellings {
            return Ok(error);
        }
        self.session.execute("SAVEPOINT weir_spelling").await?;
        let is_collision = self.attempt(&[change.write(OtherSpelling::Replace)]).await?.is_none();
        self.session.execute("ROLLBACK TO SAVEPOINT weir_spelling").await?;
        self.session.execute("RELEASE SAVEPOINT weir_spelling").await?;
        Ok(if is_collision { spelling::collision(&change.target()) } else { error })
    }

    /// Adds the row of a single change to the reason for its rejection.
    async fn explain(&mut self, step: Step, change: &StagedChanges<'_>, error: Error) -> Result<Error> {
        let error = self.reason(step, change, error).await?;
        let key = change.key();
        let names = if key.is_empty() { names(change.columns) } else { names(key) };
        let query = format!("SELECT {} FROM {}", change.dialect.quote_list(&names), change.rows());
        let values = self.session.text_rows(&query).await?.concat();
        let values: Vec<String> =
            values.iter().map(|value| value.chars().take(QUOTED_CHARACTERS_MAX).collect()).collect();
        let reason = error.detail.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let verb = if step == Step::Write { "written to" } else { "deleted from" };
        let row = format!("({}) = ({})", names.join(", "), values.join(", "));
        let skipping = format!(
            " To skip all such rows, run `weir suspend`, give the table the option '{ERROR_MODE}' = 'log' or 'ignore', and \
             run `weir resume` with the new script."
        );
        let skipping = if is_caused_by_rows(&error) && !change.skips_rejected() { skipping.as_str() } else { "" };
        let advice = format!(
            "The commit is retried until the database accepts the row.{skipping} To discard only this change, run: {}",
            change.discard()
        );
        let hint = error.hint.iter().chain([&advice]).map(String::as_str).collect::<Vec<_>>().join(" ");
        Ok(error.with_detail(format!("The row {row} cannot be {verb} {}{reason}.", change.target())).with_hint(hint))
    }
}
