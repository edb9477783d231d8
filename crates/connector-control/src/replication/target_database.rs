//! The statements that create, alter and drop the tables of a replication's target.

use async_trait::async_trait;
use weir_connector_kinds::replication::{
    BEHAVIOR, ReplicatedColumn, ReplicatedTable, Replication, RetiredObject, SchemaChangeBehavior, source_dialect,
};
use weir_database_client::{ColumnDescription, Dialect, Session, TableDescription, TableName, ValueType};
use weir_types::graph::ConnectorSpec;
use weir_types::ids::truncated;
use weir_types::{Code, Error, Result};

use super::column_changes::{self, ColumnChange};
use super::ownership::OwnerMarks;
use super::target_rules;
use super::target_system::TargetSystem;
use super::types::{can_hold, definition, described, is_padded, is_user_type, postgres_type, rounds};
use super::user_types;
use crate::jdbc::counted_rows;
use crate::jdbc::parked_changes::ParkedChanges;

/// A long query in the target must not make all others queue behind an ALTER TABLE.
const LOCK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
/// The length of a name that leaves room for the suffix of a renamed object.
const RENAMED_BYTES_MAX: usize = 40;

/// Lists the collations of MySQL and MariaDB in which all strings differ, even by trailing spaces.
const EXACT_COLLATIONS: &str = "SELECT COLLATION_NAME FROM information_schema.COLLATIONS \
    WHERE COLLATION_NAME IN ('utf8mb4_0900_bin', 'utf8mb4_nopad_bin') ORDER BY 1 DESC";

/// A connection to a target.
pub(super) struct TargetDatabase {
    session: Session,
    dialect: Dialect,
    behavior: SchemaChangeBehavior,
    /// The collation of new text columns in MySQL.
    collation: String,
    marks: OwnerMarks,
    /// Whether the source is in the same database. A column of one of its types would then block its `DROP TYPE`.
    shares_types: bool,
    source_dialect: Dialect,
    warnings: Vec<String>,
}

impl TargetDatabase {
    pub(super) async fn connect(
        (source, target): (&ConnectorSpec, &ConnectorSpec),
        behavior: SchemaChangeBehavior,
    ) -> Result<Self> {
        let mut session = crate::jdbc::connect(target).await?;
        session.limit_lock_waits(LOCK_TIMEOUT).await?;
        let dialect = session.dialect();
        let exact = if dialect == Dialect::MySql { session.strings(EXACT_COLLATIONS).await? } else { Vec::new() };
        let collation = exact.into_iter().next().unwrap_or_else(|| "utf8mb4_bin".to_owned());
        Ok(Self {
            session,
            dialect,
            behavior,
            collation,
            marks: OwnerMarks::of(source),
            shares_types: false,
            source_dialect: source_dialect(source)?.0,
            warnings: Vec::new(),
        })
    }

    async fn describe(&mut self, name: &str) -> Result<Option<TableDescription>> {
        match self.session.describe(&self.dialect.parse_table(name)?).await {
            Err(error) if error.code == Code::NotFound => Ok(None),
            described => described.map(Some),
        }
    }

    /// Returns whether a table is as good as a new one, as after an earlier attempt to prepare it.
    async fn is_unused(&mut self, existing: &TableDescription, table: &ReplicatedTable) -> Result<bool> {
        let fits = |column: &ReplicatedColumn| {
            existing.column(&column.name).is_ok_and(|found| can_hold(found, &described(self.dialect, column)))
        };
        Ok(existing.primary_key == table.key && table.columns.iter().all(fits) && !self.has_rows(existing).await?)
    }

    async fn has_rows(&mut self, existing: &TableDescription) -> Result<bool> {
        let any_row = format!("SELECT '' FROM {} LIMIT 1", self.dialect.quote_table(&existing.name));
        Ok(!self.session.strings(&any_row).await?.is_empty())
    }

    /// Returns the definition of a new column of the target `name`. It has the source's type if the target has that.
    async fn new_column(&mut self, table: &ReplicatedTable, column: &ReplicatedColumn, name: &str) -> Result<String> {
        let mut column = column.clone();
        if !self.shares_types
            && let Some(user_type) = table.user_types.get(&column.name)
        {
            if user_types::exists(&mut self.session, user_type).await? {
                column.target_type.clone_from(&user_type.name);
            } else {
                self.warnings.push(format!(
                    "column {} of the target {name} is created as {}, because its database has no type {}",
                    column.name, column.target_type, user_type.name
                ));
            }
        }
        Ok(definition(self.dialect, &column, table.key.contains(&column.name), &self.collation))
    }

    async fn rename_table(&mut self, from: &str, to: &str) -> Result<()> {
        let dialect = self.dialect;
        self.create_schema_of(to).await?;
        let old = dialect.parse_table(from)?;
        let new = dialect.parse_table(to)?;
        let mut statements = Vec::new();
        if dialect == Dialect::MySql {
            statements.push(format!("RENAME TABLE {from} TO {to}"));
        } else {
            let moved = dialect.quote_table(&TableName { name: old.name.clone(), ..new.clone() });
            if let Some(schema) = new.schema.as_ref().filter(|_| old.schema != new.schema) {
                statements.push(format!("ALTER TABLE {from} SET SCHEMA {}", dialect.quote(schema)));
            }
            if old.name != new.name {
                statements.push(format!("ALTER TABLE {moved} RENAME TO {}", dialect.quote(&new.name)));
            }
            // A renamed table is copied again.
            statements.push(format!("DROP TABLE IF EXISTS {}", ParkedChanges::table_of(&old)));
        }
        self.session.execute(&statements.join("; ")).await
    }

    async fn create_schema_of(&mut self, name: &str) -> Result<()> {
        let dialect = self.dialect;
        if let Some(schema) = dialect.parse_table(name)?.schema {
            // Even with IF NOT EXISTS, CREATE SCHEMA needs a privilege.
            let lookup = format!(
                "SELECT schema_name FROM information_schema.schemata WHERE schema_name = {}",
                dialect.literal(&schema)
            );
            if self.session.strings(&lookup).await?.is_empty() {
                self.session.execute(&format!("CREATE SCHEMA IF NOT EXISTS {}", dialect.quote(&schema))).await?;
            }
        }
        Ok(())
    }

    async fn create(&mut self, table: &ReplicatedTable, name: &str) -> Result<()> {
        let dialect = self.dialect;
        self.create_schema_of(name).await?;
        if dialect == Dialect::Postgres {
            // They belong to an earlier table of this name.
            ParkedChanges::discard(&mut self.session, &dialect.parse_table(name)?).await?;
        }
        let mut columns = Vec::new();
        for column in &table.columns {
            columns.push(self.new_column(table, column, name).await?);
        }
        columns.extend((!table.key.is_empty()).then(|| format!("PRIMARY KEY ({})", dialect.quote_list(&table.key))));
        let columns = columns.join(", ");
        let create = format!("CREATE TABLE IF NOT EXISTS {name} ({columns})");
        self.session.execute(&self.marks.marked_creation(dialect, table, name, &create)).await
    }

    /// Adapts the existing column `found` to a column of the source. Returns `false` if it has been set aside instead.
    async fn adapt_column(
        &mut self,
        (table, existing): (&ReplicatedTable, &TableDescription),
        (column, found): (&ReplicatedColumn, &ColumnDescription),
        retired: Option<&RetiredObject>,
        written: Option<&ReplicatedColumn>,
    ) -> Result<bool> {
        let mut wanted = described(self.dialect, column);
        let name = self.dialect.quote_table(&existing.name);
        if found.type_name == wanted.type_name {
            return Ok(true);
        }
        let is_owned = self.owns(table, &name).await?;
        let source = ColumnDescription::new(self.source_dialect, &column.name, &column.source_type);
        if [self.source_dialect, self.dialect] == [Dialect::MySql; 2] && !is_owned {
            // Weir's own types would replace those of a dump, such as ENUM.
            wanted.clone_from(&source);
        }
        // Another string type would store the padding of `char(n)` as a part of the value.
        let follows_source = is_owned || written.is_some_and(|old| old.target_type == found.type_name);
        let gains_padding = follows_source && is_padded(&wanted) && !is_padded(found) && can_hold(found, &wanted);
        if can_hold(found, &wanted) && !gains_padding {
            return Ok(true);
        }
        if gains_padding || can_hold(&wanted, found) {
            let change = ColumnChange::Type(&wanted.type_name);
            let statement = column_changes::statement(&mut self.session, &name, found, change).await?;
            let hint = format!("Remove what prevents this statement, such as a foreign key of the column: {statement}");
            return self.try_execute(&statement).await.map(|_| true).map_err(|error| error.with_hint(hint));
        }
        // An abandoned plan or an earlier job has added the column with the type that the source had then.
        let is_chosen =
            is_user_type(found) || (found.value_type == ValueType::Other && wanted.value_type == ValueType::Text);
        let outdated = (is_owned && written.is_none() && !is_chosen && !table.key.contains(&column.name))
            .then(|| RetiredObject { target: name, column: Some(column.name.clone()), droppable: None, renamed: None });
        if let Some(retired) = retired.or(outdated.as_ref()) {
            return self.set_aside(existing, retired).await.map(|()| false);
        }
        // Without a key, different rows could become equal, and the deletion of one would delete both.
        if (table.key.is_empty() && !is_user_type(found)) || rounds(found, &source) {
            let message = format!("column {} has the type {}, which changes values", column.name, found.type_name);
            return Err(Error::new(Code::FailedPrecondition, message).with_hint(format!(
                "Give the target's column the type {}. With '{BEHAVIOR}' = 'ignore', it is used as it is.",
                wanted.type_name
            )));
        }
        // The owner of the target has chosen this type, and the sink checks whether it can write it.
        Ok(true)
    }

    /// Frees the name of a retired table or column, and keeps its data unless the behaviour drops it.
    async fn set_aside(&mut self, table: &TableDescription, retired: &RetiredObject) -> Result<()> {
        if self.drop_retired(retired).await? {
            return Ok(());
        }
        let dialect = self.dialect;
        let name = dialect.quote_table(&table.name);
        let column = retired.column.as_ref().map(|column| table.column(column)).transpose()?.map(|it| it.name.as_str());
        self.check_no_views(&name, column).await?;
        let suffix = chrono::Utc::now().format("%Y%m%d_%H%M%S");
        let renamed = |name: &str| format!("{}_until_{suffix}", truncated(name, RENAMED_BYTES_MAX));
        let change = match (column, dialect) {
            (Some(column), _) => {
                format!("RENAME COLUMN {} TO {}", dialect.quote(column), dialect.quote(&renamed(column)))
            }
            (None, Dialect::Postgres) => format!("RENAME TO {}", dialect.quote(&renamed(&table.name.name))),
            (None, Dialect::MySql) => {
                format!(
                    "RENAME TO {}",
                    dialect.quote_table(&TableName { name: renamed(&table.name.name), ..table.name.clone() })
                )
            }
        };
        self.session.execute(&format!("ALTER TABLE {name} {change}")).await
    }

    /// Rejects a rename that PostgreSQL's views would follow, so that they would never show a new row.
    async fn check_no_views(&mut self, table: &str, column: Option<&str>) -> Result<()> {
        if self.dialect != Dialect::Postgres {
            return Ok(());
        }
        let of_column = column.map(|name| format!("AND attname = {}", self.dialect.literal(name))).unwrap_or_default();
        let query = format!(
            "SELECT DISTINCT ev_class::regclass::text FROM pg_depend JOIN pg_rewrite r ON r.oid = objid
             LEFT JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
             WHERE classid = 'pg_rewrite'::regclass AND refobjid = {}::regclass {of_column}",
            self.dialect.literal(table)
        );
        let views = self.session.strings(&query).await?;
        if views.is_empty() {
            return Ok(());
        }
        let message = format!("the views {} would keep reading the old rows", views.join(", "));
        Err(Error::new(Code::FailedPrecondition, message)
            .with_hint("Drop them, and create them again after the change."))
    }

    /// Runs a statement whose rejection `try_evolve` tolerates. Returns whether it has succeeded.
    async fn try_execute(&mut self, statement: &str) -> Result<bool> {
        match self.session.execute(statement).await {
            Err(error) if self.behavior == SchemaChangeBehavior::TryEvolve && !error.code.is_retryable() => {
                tracing::warn!(statement, %error, "the target of a replication has rejected a schema change");
                Ok(false)
            }
            executed => executed.map(|()| true),
        }
    }
}

#[async_trait]
impl TargetSystem for TargetDatabase {
    fn close(self: Box<Self>) {
        self.session.close();
    }

    fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    async fn check_outside_source(&mut self, other: &mut Session, plan: &Replication, names: &[String]) -> Result<()> {
        let (server, schema) = match self.dialect {
            Dialect::Postgres => (
                "SELECT concat(extract(epoch FROM pg_postmaster_start_time()), current_database())",
                "SELECT current_schema()",
            ),
            Dialect::MySql => ("SELECT CONCAT(@@hostname, @@port, @@datadir)", "SELECT DATABASE()"),
        };
        let is_same =
            other.dialect() == self.dialect && other.strings(server).await? == self.session.strings(server).await?;
        self.shares_types = is_same;
        let default_schema = self.session.strings(schema).await?.concat();
        let is_selected = plan.discovery.filter()?;
        for name in names.iter().filter(|_| is_same) {
            let TableName { schema, name: table } = self.dialect.parse_table(name)?;
            if is_selected(schema.as_deref().unwrap_or(&default_schema), &table) {
                return Err(Error::invalid(format!("the target {name} is among the tables that the job replicates"))
                    .with_hint(
                        "Write to another database or schema, for example with 'table-name' = 'copy.{table}'.",
                    ));
            }
        }
        Ok(())
    }

    async fn identity(&mut self, table: &str, column: Option<&str>) -> Result<Option<String>> {
        let Some(found) = self.describe(table).await? else { return Ok(None) };
        let literal = |text: &str| self.dialect.literal(text);
        let query = match (self.dialect, column.map(|column| found.column(column))) {
            (_, Some(Err(_))) => return Ok(None),
            (Dialect::Postgres, None) => format!("SELECT {}::regclass::oid::text", literal(table)),
            (Dialect::Postgres, Some(Ok(column))) => format!(
                "SELECT concat(attrelid, '.', attnum) FROM pg_attribute WHERE attrelid = {}::regclass AND attname = {}",
                literal(table),
                literal(&column.name)
            ),
            (Dialect::MySql, None) => format!(
                "SELECT CAST(CREATE_TIME AS CHAR) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
                found.name.schema.as_deref().map_or("DATABASE()".to_owned(), literal),
                literal(&found.name.name)
            ),
            (Dialect::MySql, Some(Ok(column))) => return Ok(Some(column.type_name.clone())),
        };
        Ok(self.session.strings(&query).await?.pop())
    }

    async fn drop_retired(&mut self, retired: &RetiredObject) -> Result<bool> {
        let RetiredObject { target, column, droppable, .. } = retired;
        if !self.behavior.drops()
            || droppable.is_none()
            || self.identity(target, column.as_deref()).await? != *droppable
        {
            return Ok(false);
        }
        let statement = match column {
            Some(column) => format!("ALTER TABLE {target} DROP COLUMN {}", self.dialect.quote(column)),
            None => format!("DROP TABLE {target}"),
        };
        self.try_execute(&statement).await
    }

    async fn make_optional(&mut self, table: &str, column: &str) -> Result<()> {
        let existing = self.describe(table).await?;
        let found = existing.as_ref().and_then(|existing| existing.column(column).ok());
        let Some(found) = found.filter(|found| !found.is_nullable && !found.is_auto_increment) else { return Ok(()) };
        let statement = column_changes::statement(&mut self.session, table, found, ColumnChange::Nullable).await?;
        self.session.execute(&statement).await
    }

    async fn detach(&mut self, retired: &RetiredObject, written: &[String]) -> Result<()> {
        if self.dialect != Dialect::Postgres {
            return Ok(());
        }
        for statement in target_rules::foreign_key_removals(&mut self.session, retired, written).await? {
            match self.session.execute(&statement).await {
                // The foreign key does no harm until it rejects a change, which then parks its table.
                Err(error) if error.code == Code::PermissionDenied => self.warnings.push(format!(
                    "the target keeps a foreign key that its source has lost; have its owner run: {statement}"
                )),
                executed => executed?,
            }
        }
        Ok(())
    }

    async fn has_any_row(&mut self, name: &str) -> Result<bool> {
        let Some(existing) = self.describe(name).await? else { return Ok(false) };
        self.has_rows(&existing).await
    }

    async fn can_continue(&mut self, name: &str, old: &ReplicatedTable, new: &ReplicatedTable) -> Result<bool> {
        let Some(existing) = self.describe(name).await? else { return Ok(false) };
        for column in &new.columns {
            let found = existing.column(&column.name).ok();
            let former_name = new.history.former_names.get(&column.name).and_then(|names| names.first());
            let is_fit = match (found, former_name) {
                _ if old.column(&column.name).is_some() => found.is_some(),
                // An earlier attempt may have renamed it.
                (_, Some(former_name)) => found.is_some() != existing.column(former_name).is_ok(),
                (Some(found), None) => {
                    let quoted = self.dialect.quote(&found.name);
                    let any_value = format!("SELECT '' FROM {name} WHERE NOT ({quoted} IS NULL) LIMIT 1");
                    self.session.strings(&any_value).await?.is_empty()
                }
                (None, None) => true,
            };
            if !is_fit {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn release_user_types(&mut self, name: &str, old: &ReplicatedTable, new: &ReplicatedTable) -> Result<()> {
        for (column, user_type) in &old.user_types {
            let is_kept = new.user_types.get(column).is_some_and(|later| later.name == user_type.name);
            if is_kept || new.column(column).is_none() || self.behavior == SchemaChangeBehavior::Ignore {
                continue;
            }
            let Some(existing) = self.describe(name).await? else { continue };
            let Some(found) = existing.column(column).ok().filter(|found| is_user_type(found)) else { continue };
            let quoted = self.dialect.quote(&found.name);
            let change = format!("ALTER COLUMN {quoted} TYPE {}", postgres_type(found));
            self.try_execute(&format!("ALTER TABLE {name} {change}")).await?;
        }
        Ok(())
    }

    async fn add_labels(&mut self, name: &str, table: &ReplicatedTable) -> Result<()> {
        for (column, user_type) in table.user_types.iter().filter(|(_, user_type)| !user_type.labels.is_empty()) {
            user_types::add_labels(&mut self.session, (name, column), user_type).await?;
        }
        Ok(())
    }

    async fn owns(&mut self, table: &ReplicatedTable, name: &str) -> Result<bool> {
        self.marks.is_marked(&mut self.session, table, &self.dialect.parse_table(name)?).await
    }

    async fn adopt(&mut self, table: &ReplicatedTable, name: &str) -> Result<bool> {
        let Some(existing) = self.describe(name).await? else { return Ok(false) };
        self.marks.remove_foreign(&mut self.session, table, &existing.name).await?;
        if ParkedChanges::of(&mut self.session, &existing.name).await?.is_some() {
            return Ok(true);
        }
        match self.has_rows(&existing).await {
            // A login that may only write cannot prune the target either.
            Err(error) if error.code == Code::PermissionDenied => Ok(false),
            has_rows => has_rows,
        }
    }

    async fn follow_rename(&mut self, retired: &RetiredObject, table: &ReplicatedTable, name: &str) -> Result<bool> {
        let Some(old) = &retired.renamed else { return Ok(false) };
        if retired.column.is_none() && retired.target != name && self.describe(&retired.target).await?.is_some() {
            if self.describe(name).await?.is_some() {
                return Ok(false);
            }
            self.rename_table(&retired.target, name).await?;
        }
        let Some(existing) = self.describe(name).await? else { return Ok(false) };
        if old.qualified_name() != table.qualified_name() && self.owns(old, name).await? {
            self.session.execute(&self.marks.statement(self.dialect, table, name)).await?;
        }
        let mut renames = old.renamed_columns(table);
        renames.retain(|(from, _)| retired.column.as_ref().is_none_or(|column| column == from));
        for (from, to) in renames {
            match (existing.column(from), existing.column(to)) {
                (Ok(found), Err(_)) => {
                    let mut statements = match ParkedChanges::of(&mut self.session, &existing.name).await? {
                        Some(parked) => parked.renaming(&mut self.session, &found.name, to).await?,
                        None => Vec::new(),
                    };
                    let [from, to] = [&*found.name, to].map(|column| self.dialect.quote(column));
                    statements.push(format!("ALTER TABLE {name} RENAME COLUMN {from} TO {to}"));
                    self.session.execute(&statements.join("; ")).await?;
                }
                (Ok(_), Ok(_)) => return Ok(false),
                (Err(_), _) => {}
            }
        }
        let key_types = |table: &ReplicatedTable| {
            table.key.iter().map(|part| Some(table.column(part)?.target_type.clone())).collect::<Vec<_>>()
        };
        let has_key = self.describe(name).await?.is_some_and(|renamed| renamed.primary_key == table.key);
        Ok(retired.column.is_some() || (has_key && key_types(old) == key_types(table)))
    }

    async fn prepare(
        &mut self,
        table: &ReplicatedTable,
        name: &str,
        written: Option<&ReplicatedTable>,
        returning: &[RetiredObject],
    ) -> Result<()> {
        let Some(existing) = self.describe(name).await? else { return self.create(table, name).await };
        if self.dialect == Dialect::Postgres {
            target_rules::check_sees_all_rows(&mut self.session, name).await?;
            target_rules::open_identities(&mut self.session, table, name).await?;
        }
        // An earlier attempt has created the target, and the source has changed the key since.
        if existing.primary_key != table.key && self.owns(table, name).await? && !self.has_rows(&existing).await? {
            self.session.execute(&format!("DROP TABLE {name}")).await?;
            return self.create(table, name).await;
        }
        let retired = |column: Option<&str>| returning.iter().find(|retired| retired.is(name, column));
        if let Some(retired) = retired(None)
            && !self.is_unused(&existing, table).await?
        {
            self.set_aside(&existing, retired).await?;
            return self.create(table, name).await;
        }
        for column in table.columns.iter().filter(|_| self.behavior != SchemaChangeBehavior::Ignore).collect::<Vec<_>>()
        {
            // In PostgreSQL, a column that differs in case is another one.
            let found = existing
                .column(&column.name)
                .ok()
                .filter(|found| found.name == column.name || table.column(&found.name).is_none());
            let written = written.and_then(|old| old.column(&column.name));
            if let Some(found) = found
                && self.adapt_column((table, &existing), (column, found), retired(Some(&column.name)), written).await?
            {
                continue;
            }
            let optional = ReplicatedTable { key: Vec::new(), ..table.clone() };
            let added = self.new_column(&optional, column, name).await?;
            let mut statement = format!("ALTER TABLE {name} ADD COLUMN {added}");
            if self.dialect == Dialect::Postgres {
                // Parked changes may have the values of an earlier column of this name.
                let parked = ParkedChanges::table_of(&existing.name);
                statement +=
                    &format!("; ALTER TABLE IF EXISTS {parked} DROP IF EXISTS {}", self.dialect.quote(&column.name));
            }
            self.session.execute(&statement).await?;
        }
        Ok(())
    }

    async fn delete_rows(&mut self, name: &str) -> Result<()> {
        self.session.execute(&format!("DELETE FROM {name}")).await
    }

    async fn index_rows(&mut self, table: &ReplicatedTable, name: &str) -> Result<()> {
        let Some(existing) = self.describe(name).await? else { return Ok(()) };
        let dialect = self.dialect;
        let columns = table.columns.iter().map(|column| existing.column(&column.name)).collect::<Result<Vec<_>>>()?;
        let wanted = counted_rows::index(&existing, &columns);
        let schema = existing.name.schema.as_deref().unwrap_or_default();
        let [schema_text, table_text] = [schema, &existing.name.name].map(|name| dialect.literal(name));
        let query = match dialect {
            Dialect::Postgres => {
                format!(
                    "SELECT indexname FROM pg_indexes WHERE schemaname = {schema_text} AND tablename = {table_text}"
                )
            }
            Dialect::MySql => format!(
                "SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS
                 WHERE TABLE_SCHEMA = {schema_text} AND TABLE_NAME = {table_text}"
            ),
        };
        let found = self.session.strings(&query).await?;
        let is_outdated = |index: &&String| {
            index.starts_with(counted_rows::INDEX_PREFIX) && wanted.as_ref().is_none_or(|(name, _)| name != *index)
        };
        for index in found.iter().filter(is_outdated) {
            let statement = match dialect {
                Dialect::Postgres => format!("DROP INDEX {}", dialect.quote_table(&TableName::new(schema, index))),
                Dialect::MySql => format!("DROP INDEX {} ON {name}", dialect.quote(index)),
            };
            self.session.execute(&statement).await?;
        }
        match wanted.filter(|(index, _)| !found.contains(index)) {
            Some((index, definition)) => self.session.execute(&format!("CREATE INDEX {index} ON {definition}")).await,
            None => Ok(()),
        }
    }
}
