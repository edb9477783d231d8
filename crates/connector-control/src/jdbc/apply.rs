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

use weir_database_client::{Dialect, ForeignKey, Session, TableName, foreign_keys, parents_first};
use weir_types::{Code, Error, Result};

use super::spelling::{self, OtherSpelling};
use super::staged_changes::{StagedChanges, names};

/// The number of rejected statements after which the search for an order ends.
const REJECTIONS_MAX: usize = 4096;
/// The number of characters of a value that an error quotes.
const QUOTED_CHARACTERS_MAX: usize = 64;

/// Applies changes in the session's open transaction, which must be rolled back after an error.
pub(super) async fn apply(session: &mut Session, changes: &[StagedChanges<'_>]) -> Result<()> {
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
    if session.dialect() == Dialect::Postgres {
        session.execute("SET CONSTRAINTS ALL DEFERRED").await?;
    }
    let mut search = OrderSearch { session, keyed, rejections: 0 };
    search.run(Step::Delete, &leaves).await?;
    search.run(Step::Write, &ordered).await?;
    search.run(Step::Delete, &referenced).await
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

struct OrderSearch<'a> {
    session: &'a mut Session,
    /// The tables that have a key, children first.
    keyed: Vec<&'a TableChanges<'a>>,
    rejections: usize,
}

impl<'a> OrderSearch<'a> {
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
        loop {
            if step == Step::Write {
                let deletes: Vec<_> = self.keyed.iter().map(|table| table.changes.delete(&table.children)).collect();
                self.attempt(&deletes).await?;
            }
            let rejected = self.pass(step, stack).await?;
            let Some((change, error)) = rejected.first() else { return Ok(()) };
            if rejected.len() == rejected_before || self.rejections > REJECTIONS_MAX {
                return Err(self.explain(step, change, error.clone()).await?);
            }
            rejected_before = rejected.len();
            // The next pass runs backwards, so it resolves a whole chain in which each change needs the following one.
            stack = rejected.into_iter().map(|(change, _)| change).collect();
        }
    }

    /// Applies as many changes as possible, and returns single changes that were rejected.
    async fn pass(&mut self, step: Step, mut stack: Vec<StagedChanges<'a>>) -> Result<Vec<(StagedChanges<'a>, Error)>> {
        let mut rejected = Vec::new();
        while (rejected.is_empty() || self.rejections <= REJECTIONS_MAX)
            && let Some(changes) = stack.pop()
        {
            let Some(error) = self.attempt(&[step.statement(&changes)]).await? else { continue };
            match changes.halves() {
                Some([first, second]) => stack.extend([second, first]),
                None => rejected.push((changes, error)),
            }
        }
        Ok(rejected)
    }

    /// Runs statements. If the database rejects a row, it undoes them and returns the reason.
    async fn attempt(&mut self, statements: &[String]) -> Result<Option<Error>> {
        self.session.execute("SAVEPOINT weir").await?;
        let mut rejection = None;
        for statement in statements {
            match self.session.execute(statement).await {
                Err(error) if matches!(error.code, Code::InvalidArgument | Code::AlreadyExists) => {
                    self.session.execute("ROLLBACK TO SAVEPOINT weir").await?;
                    self.rejections += 1;
                    rejection = Some(error);
                    break;
                }
                result => result?,
            }
        }
        self.session.execute("RELEASE SAVEPOINT weir").await?;
        Ok(rejection)
    }

    /// Adds the row of a single change to the reason for its rejection.
    async fn explain(&mut self, step: Step, change: &StagedChanges<'_>, mut error: Error) -> Result<Error> {
        let key = change.key();
        if step == Step::Write
            && key.iter().any(|column| spelling::has_spellings(column))
            && self.attempt(&[change.write(OtherSpelling::Replace)]).await?.is_none()
            && error.code == Code::AlreadyExists
        {
            error = spelling::collision(&change.target());
        }
        let names = if key.is_empty() { names(change.columns) } else { names(key) };
        let query = format!("SELECT {} FROM {}", change.dialect.quote_list(&names), change.rows());
        let values = self.session.text_rows(&query).await?.concat();
        let values: Vec<String> =
            values.iter().map(|value| value.chars().take(QUOTED_CHARACTERS_MAX).collect()).collect();
        let reason = error.detail.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let verb = if step == Step::Write { "written to" } else { "deleted from" };
        let row = format!("({}) = ({})", names.join(", "), values.join(", "));
        let advice = format!(
            "The commit is retried until the database accepts the row. To discard only this change, run: {}",
            change.discard()
        );
        let hint = error.hint.iter().chain([&advice]).map(String::as_str).collect::<Vec<_>>().join(" ");
        Ok(error.with_detail(format!("The row {row} cannot be {verb} {}{reason}.", change.target())).with_hint(hint))
    }
}
