//! Gives the columns of a target the collations of its source, and finds those that still consider other values equal.

use weir_database_client::{ColumnDescription, Dialect, Session, ValueType};
use weir_types::Result;

use super::super::column_changes::{self, ColumnChange};
use super::{Cutover, TablePair};

/// Lists the collations under which different strings can be equal, named as in [`ColumnDescription::collation`].
const NONDETERMINISTIC: &str = "SELECT collnamespace::regnamespace::text || '.' || quote_ident(collname) FROM pg_collation \
    WHERE NOT collisdeterministic";

/// The rules by which the columns of one database compare strings.
pub(super) struct Equalities {
    nondeterministic: Vec<String>,
}

impl Equalities {
    pub(super) async fn of(session: &mut Session) -> Result<Self> {
        let is_postgres = session.dialect() == Dialect::Postgres;
        Ok(Self { nondeterministic: if is_postgres { session.strings(NONDETERMINISTIC).await? } else { Vec::new() } })
    }

    /// Returns the name of a column's rule, or `None` if only identical values are equal.
    pub(super) fn rule<'c>(&self, column: &'c ColumnDescription) -> Option<&'c str> {
        let is_inexact = |name: &&str| match column.dialect {
            Dialect::Postgres => self.nondeterministic.iter().any(|known| known == name),
            // The other binary collations ignore trailing spaces.
            Dialect::MySql => {
                column.value_type == ValueType::Text && !name.ends_with("_0900_bin") && !name.ends_with("_nopad_bin")
            }
        };
        column.collation.as_deref().filter(is_inexact).or((column.type_name == "citext").then_some("citext"))
    }
}

impl Cutover<'_> {
    /// A collation has no counterpart in another kind of database. `pair` then describes the target as it will be.
    pub(super) async fn copy_collations(&mut self, pair: &mut TablePair<'_>) -> Result<()> {
        if self.source.dialect() != self.target.dialect() {
            return Ok(());
        }
        let table = self.target.dialect().quote_table(&pair.target.name);
        for target in pair.target.columns.iter_mut().filter(|it| it.value_type == ValueType::Text) {
            let source = pair.source.column(&target.name).ok().filter(|it| it.value_type == ValueType::Text);
            let Some(collation) = source.and_then(|source| source.collation.as_ref()) else { continue };
            if target.collation.as_ref() == Some(collation) || pair.table.column(&target.name).is_none() {
                continue;
            }
            let change = ColumnChange::Collation(collation);
            let statement = column_changes::statement(&mut self.target, &table, target, change).await;
            let object = format!("collation of column {} of table {}", target.name, pair.table.qualified_name());
            self.run(object, statement.map(|statement| vec![statement]), Vec::new()).await?;
            if self.steps.last().is_some_and(|step| step.error.is_none()) {
                target.collation = Some(collation.clone());
            }
        }
        Ok(())
    }
}
