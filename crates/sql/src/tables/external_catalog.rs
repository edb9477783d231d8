//! Resolves names in external catalogs. The planner requests each description from its caller, as it does for
//! [files](super::inferred).

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Location;
use weir_connector_kinds::jdbc::LISTING;
use weir_types::Result;
use weir_types::access::Secret;

use super::inferred::SchemaRequest;
use super::{Catalog, Entry, create, options};
use crate::syntax::data_type::parse_type;
use crate::syntax::external_catalog::ExternalCatalog;
use crate::syntax::{ColumnDefinition, ColumnKind, CreateTable, TableOption};

const START: Location = Location { line: 1, column: 1 };

impl Catalog {
    /// Returns the definition of a table in an external catalog, or `None` if the name is not in such a catalog.
    pub(crate) fn database_definition(&self, name: &Ident) -> Result<Option<CreateTable>> {
        let parts: Vec<&str> = name.value.splitn(3, '.').collect();
        let [catalog, database, table] = parts[..] else { return Ok(None) };
        let Some(catalog) = self.places.external_catalog(catalog) else { return Ok(None) };
        let at = name.span.start;
        let mut definition = CreateTable::named(name.clone(), at);
        definition.options = catalog.table_options(database, table)?;
        let schema = self.requested_schema(request(&definition.options, at)?, at)?;
        for (column, written) in &schema.columns {
            let kind = ColumnKind::Physical(parse_type(written, at)?);
            definition.columns.push(ColumnDefinition {
                name: Ident::with_span(name.span, column),
                kind,
                written: written.clone(),
            });
        }
        schema.warnings.iter().for_each(|warning| self.remark(format!("table {}: {warning}", name.value)));
        for (key, value) in &schema.options {
            definition.options.retain(|(option, _)| option.key != *key);
            let option = TableOption { key: key.clone(), location: at, value_location: at, source: None };
            definition.options.push((option, Secret::new(value)));
        }
        definition.primary_key = schema.primary_key.iter().map(|column| Ident::with_span(name.span, column)).collect();
        Ok(Some(definition))
    }

    /// Returns a table of an external catalog. All uses of one table share a source.
    pub(super) fn database_table(&self, name: &Ident) -> Result<Option<Entry>> {
        let Some(definition) = self.database_definition(name)? else { return Ok(None) };
        // The time zone affects only computed columns.
        let table = create::create(&definition, name.span.start, "UTC", &self.functions)?;
        let mut known = self.database_tables.borrow_mut();
        if !matches!(known.get(&name.value), Some(Entry::Table(same, _)) if same.connector == table.connector) {
            known.insert(name.value.clone(), Entry::table(table)?);
        }
        Ok(known.get(&name.value).cloned())
    }

    /// Lists the tables of a database in an external catalog, or the catalog's databases if `database` is `None`.
    pub(crate) fn database_names(&self, catalog: &ExternalCatalog, database: Option<&str>) -> Result<Vec<String>> {
        Ok(self.requested_schema(listing_request(catalog, database)?, START)?.names.clone())
    }
}

/// Returns the request behind [`Catalog::database_names`].
pub(crate) fn listing_request(catalog: &ExternalCatalog, database: Option<&str>) -> Result<SchemaRequest> {
    let listed = if database.is_some() { "tables" } else { "databases" };
    let mut request = request(&catalog.table_options(database.unwrap_or(&catalog.database), listed)?, START)?;
    request.connector.set(&LISTING, &listed.to_owned());
    Ok(request)
}

pub(crate) fn request(given: &[(TableOption, Secret)], at: Location) -> Result<SchemaRequest> {
    let sources = given.iter().filter_map(|(option, _)| Some((option.key.clone(), option.source.clone()?)));
    Ok(SchemaRequest { connector: options::connector(given, at)?, option_sources: sources.collect() })
}
