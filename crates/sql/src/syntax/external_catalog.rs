//! The definition of a catalog whose tables are those of another system: a database server, or an Iceberg catalog.

use sqlparser::ast::Ident;
use weir_connector_kinds::jdbc::{self, Dialect, JdbcUrl, TABLE_NAME, TableName, URL};
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::connector::{CatalogOptions, ConnectorKind};

use super::TableOption;
use super::table_names::FIRST_DATABASE;
use crate::error::{invalid, placed};

const BASE_URL: &str = "base-url";
const KEYS: [&str; 6] = ["type", BASE_URL, FIRST_DATABASE, "username", "password", "property-version"];

/// A catalog of type `jdbc` or `iceberg`.
#[derive(Clone, Debug)]
pub(crate) struct ExternalCatalog {
    /// The connector of its tables.
    pub(crate) kind: ConnectorKind,
    pub(crate) name: String,
    /// The unqualified name of the default database.
    pub(crate) database: String,
    pub(crate) options: Vec<(TableOption, Secret)>,
}

impl ExternalCatalog {
    /// Describes a catalog of a connector that has [catalogs](weir_types::connector::Descriptor::catalog).
    pub(super) fn of_connector(name: &Ident, kind: ConnectorKind, options: Vec<(TableOption, Secret)>) -> Self {
        let database =
            options.iter().find(|(option, _)| option.key == FIRST_DATABASE).map_or("default", |(_, it)| it.reveal());
        Self { kind, name: name.value.clone(), database: database.to_owned(), options }
    }

    /// Returns the keys of the options that name a table, if statements can change the catalog.
    pub(crate) fn keys(&self) -> Option<CatalogOptions> {
        self.kind.descriptor().catalog
    }

    /// Validates the options of `CREATE CATALOG` for a database server.
    pub(super) fn of_server(name: &Ident, options: Vec<(TableOption, Secret)>) -> Result<Self> {
        if let Some((other, _)) = options.iter().find(|(option, _)| !KEYS.contains(&option.key.as_str())) {
            return Err(invalid(other.location, format!("a JDBC catalog has no option '{}'", other.key))
                .with_hint("Its options are base-url, default-database, username and password."));
        }
        let at = name.span.start;
        let given = |key: &str| options.iter().find(|(option, _)| option.key == key).map(|(_, value)| value.reveal());
        let missing = |key: &str| invalid(at, format!("a JDBC catalog needs the option '{key}'"));
        let url =
            JdbcUrl::parse(given(BASE_URL).ok_or_else(|| missing(BASE_URL))?).map_err(|error| placed(at, error))?;
        let database = given(FIRST_DATABASE).unwrap_or(url.database).to_owned();
        if database.is_empty() {
            return Err(missing(FIRST_DATABASE));
        }
        if !url.database.is_empty() && url.database != database {
            return Err(invalid(at, format!("'{BASE_URL}' and '{FIRST_DATABASE}' name different databases")));
        }
        Ok(Self { kind: jdbc::KIND, name: name.value.clone(), database, options })
    }

    /// Returns the planner's name for the default database, under which the catalog is stored.
    pub(crate) fn stored_name(&self) -> String {
        format!("{}.{}", self.name, self.database)
    }

    /// Returns the statement that creates the catalog, including its secrets.
    pub(crate) fn statement(&self) -> String {
        let option = |(option, value): &(TableOption, Secret)| {
            format!("'{}' = '{}'", option.key, value.reveal().replace('\'', "''"))
        };
        let options: Vec<String> = self.options.iter().map(option).collect();
        format!("CREATE CATALOG `{}` WITH ({});", self.name.replace('`', "``"), options.join(", "))
    }

    /// Returns the options of one of the catalog's tables. In PostgreSQL, `table` may begin with a schema.
    pub(crate) fn table_options(&self, database: &str, table: &str) -> Result<Vec<(TableOption, Secret)>> {
        let mut options = Vec::new();
        for (option, value) in &self.options {
            let mut add = |key: &str, value: &str| {
                options.push((TableOption { key: key.to_owned(), ..option.clone() }, Secret::new(value)))
            };
            match (option.key.as_str(), self.keys()) {
                ("type", keys) => {
                    add("connector", value.reveal());
                    if let Some(keys) = keys {
                        add(keys.database, database);
                        add(keys.table, table);
                        if self.options.iter().all(|(given, _)| given.key != keys.catalog) {
                            add(keys.catalog, &self.name);
                        }
                    }
                }
                (FIRST_DATABASE, _) => {}
                (key, Some(_)) | (key @ ("username" | "password"), None) => add(key, value.reveal()),
                (BASE_URL, None) => {
                    let url = JdbcUrl::parse(value.reveal())?;
                    let name = match table.split_once('.') {
                        Some((schema, name)) if url.dialect == Dialect::Postgres => TableName::new(schema, name),
                        _ => TableName { schema: None, name: table.to_owned() },
                    };
                    add(URL, &url.with_database(database));
                    add(TABLE_NAME, &url.dialect.quote_table(&name));
                }
                _ => {}
            }
        }
        // A session that refers to a secret URL by its source must get the URL of the same database.
        for (option, _) in options.iter_mut().filter(|(option, _)| option.key == URL && option.source.is_some()) {
            option.source = Some(format!("{}.{database}", self.name));
        }
        Ok(options)
    }
}
