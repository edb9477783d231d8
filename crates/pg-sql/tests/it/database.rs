//! A session over tables in memory.

use std::sync::Arc;

use weir_pg_catalog::{POSTGRES_VERSION, POSTGRES_VERSION_NUMBER, Session, SystemCatalog, Table, TableDescription};
use weir_pg_sql::bind::{Environment, bind_query};
use weir_pg_sql::execute::{Cancellation, Cursor, Resources};
use weir_pg_sql::optimize::Plan;
use weir_pg_sql::plan::Query;
use weir_pg_sql::syntax::{CasedNames, Read, TableName, split};
use weir_pg_types::time::{TimeZone, Timestamp};
use weir_pg_types::{Context, Datum, Function, Result, io};

/// The result of a query, in the text format.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Answer {
    /// The name and the type of each column.
    pub(crate) columns: Vec<[String; 2]>,
    pub(crate) rows: Vec<Vec<Option<String>>>,
}

/// The tables of the schema `public`.
pub(crate) struct Database {
    pub(crate) tables: Vec<Arc<dyn Table>>,
}

struct Statement {
    database: Arc<Database>,
    catalog: Arc<SystemCatalog>,
    context: Context,
}

/// A query that is ready to run.
pub(crate) struct Prepared {
    pub(crate) query: Query,
    pub(crate) plan: Plan,
    pub(crate) context: Context,
}

impl Database {
    /// Plans a query whose parameters are in the text format.
    pub(crate) fn prepare(self: &Arc<Self>, sql: &str, parameters: &[&str], time_zone: &str) -> Result<Prepared> {
        let catalog = SystemCatalog::new(Arc::clone(self) as _);
        let context = Context {
            time_zone: TimeZone::parse(time_zone)?,
            transaction_time: Timestamp::now(),
            statement_time: Timestamp::now(),
            objects: Some(Arc::clone(&catalog) as _),
            ..Context::default()
        };
        let tokens = split(sql, &CasedNames::new())?.remove(0).tokens;
        let Read::Query(parsed) = Read::parse(tokens)? else { panic!("{sql} is not a query") };
        let query =
            bind_query(&parsed, &[], &Statement { database: Arc::clone(self), catalog, context: context.clone() })?;
        let values =
            parameters.iter().zip(&query.parameter_types).map(|(text, data_type)| io::input(text, data_type, &context));
        let values: Vec<Datum> = values.collect::<Result<_>>()?;
        Ok(Prepared { plan: Plan::new(&query, &values, &context), query, context })
    }

    /// Runs a query whose parameters are in the text format.
    pub(crate) fn query(self: &Arc<Self>, sql: &str, parameters: &[&str], time_zone: &str) -> Result<Answer> {
        let Prepared { query, plan, context } = self.prepare(sql, parameters, time_zone)?;
        let output = &query.output;
        let resources = Resources::new(256 << 20, std::env::temp_dir(), 0);
        let mut cursor = Cursor::new(&plan, context.clone(), resources, Cancellation::default())?;
        let columns = output.iter().map(|column| [column.name.to_string(), column.data_type.to_string()]).collect();
        let mut rows = Vec::new();
        while let Some(batch) = cursor.next_batch(7)? {
            for row in batch.rows() {
                let texts = row
                    .iter()
                    .zip(output)
                    .map(|(value, column)| (!value.is_null()).then(|| io::to_text(value, &column.data_type, &context)));
                rows.push(texts.collect());
            }
        }
        Ok(Answer { columns, rows })
    }
}

impl Environment for Statement {
    fn context(&self) -> &Context {
        &self.context
    }

    fn table(&self, name: &TableName) -> Result<Option<Arc<dyn Table>>> {
        let Some((name, qualifiers)) = name.parts.split_last() else { return Ok(None) };
        let schema = qualifiers.last().map(String::as_str);
        let own = self
            .database
            .tables
            .iter()
            .find(|table| table.name() == name && schema.is_none_or(|schema| schema == "public"));
        Ok(self.catalog.table(schema, name).or_else(|| own.cloned()))
    }

    fn functions(&self, name: &str) -> Vec<Arc<Function>> {
        self.catalog.functions(name)
    }
}

impl Session for Database {
    fn database(&self) -> &str {
        "oracle"
    }

    fn user(&self) -> &str {
        "postgres"
    }

    fn backend_pid(&self) -> i32 {
        1
    }

    fn search_path(&self) -> Vec<String> {
        vec!["public".to_owned()]
    }

    fn tables(&self) -> Vec<TableDescription> {
        let describe = |table: &Arc<dyn Table>| TableDescription {
            schema: "public".to_owned(),
            name: table.name().to_owned(),
            owner: self.user().to_owned(),
            columns: table.columns().to_vec(),
            primary_key: table.primary_key().to_vec(),
            ..TableDescription::default()
        };
        self.tables.iter().map(describe).collect()
    }

    fn settings(&self) -> Vec<(String, String)> {
        let settings = [
            ("search_path", "\"$user\", public"),
            ("server_version", POSTGRES_VERSION),
            ("server_version_num", POSTGRES_VERSION_NUMBER),
        ];
        settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.settings().into_iter().find(|(own, _)| own == name).map(|(_, value)| value)
    }

    fn set_config(&self, _name: &str, value: Option<&str>, _is_local: bool) -> Result<String> {
        Ok(value.unwrap_or_default().to_owned())
    }
}
