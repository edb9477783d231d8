//! Derives the templates of a table's requests from its options.
//!
//! The planner sees references to secrets, and checks what it can without them. TaskManagers parse the resolved options.

use weir_types::connector::{Refusal, SECRET};
use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

use super::options::{
    BODY_FIELDS, BODY_TEMPLATE, IDEMPOTENCY_HEADER, IDEMPOTENCY_KEY, INSERT_METHOD, LOOKUP_METHOD, NAMED_QUERY_FIELDS,
    QUERY_FIELDS, URL, URL_MAP,
};
use super::template::Template;
use super::{is_sink, prefix};

/// The headers that describe the connection or the framing of a message, which only the client may set.
const RESERVED_HEADERS: [&str; 7] =
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "expect", "accept-encoding"];

/// The parts of a request that can depend on a row.
#[derive(Clone)]
pub struct RequestTemplate {
    /// The columns whose values the templates receive, in this order.
    pub columns: Vec<String>,
    /// The method of a lookup, or of a new or updated row.
    pub method: String,
    /// The URL.
    pub url: Template,
    /// The headers by their lower-cased names, except `Authorization`, which is constant.
    pub headers: Vec<(String, Template)>,
    /// The body. Without one, a sink sends the row in the table's format.
    pub body: Option<Template>,
    /// The idempotency key of a sink's row.
    pub idempotency_key: Option<Template>,
}

/// Assigns indexes to the columns that the templates use.
struct Columns<'a> {
    available: &'a [&'a str],
    used: Vec<String>,
    is_of_sink: bool,
}

impl Columns<'_> {
    fn index(&mut self, name: &str) -> Result<usize> {
        if !self.available.contains(&name) {
            return Err(if self.is_of_sink {
                Error::invalid(format!("the request needs column {name}, which does not exist"))
                    .with_hint(format!("The columns are {}.", self.available.join(", ")))
            } else {
                Error::invalid(format!("the request needs column {name}, which is not a key of the lookup join"))
                    .with_hint(format!("Declare a column {name}, and compare it with = in the ON clause."))
            });
        }
        Ok(self.used.iter().position(|used| used == name).unwrap_or_else(|| {
            self.used.push(name.to_owned());
            self.used.len() - 1
        }))
    }
}

impl RequestTemplate {
    /// Parses the options of a table. `available` has the columns of a sink, or the keys of a lookup join.
    ///
    /// # Errors
    /// The option that is invalid.
    pub fn of(table: &ConnectorSpec, available: &[&str]) -> Result<Self, Refusal> {
        let mut columns = Columns { available, used: Vec::new(), is_of_sink: is_sink(table) };
        let known = |key: &str, substitute| {
            table.text(key).map(|value| if value.starts_with(SECRET) { substitute } else { value })
        };
        let names = pairs(table, URL_MAP)?;
        let mut url_column = |placeholder: &str| {
            columns.index(names.iter().find(|(_, name)| *name == placeholder).map_or(placeholder, |(column, _)| column))
        };
        let url = Template::of_url(known(URL, "http://secret").unwrap_or_default(), &mut url_column);
        let url = url.map_err(|error| Refusal::of_option(URL, error))?;
        let body = known(BODY_TEMPLATE, "{}").filter(|body| !body.trim().is_empty());
        let body = body.map(|body| Template::of_json(body, &mut |name| columns.index(name))).transpose();
        let body = body.map_err(|error| Refusal::of_option(BODY_TEMPLATE, error))?;
        let key = table.text(IDEMPOTENCY_KEY).map(|key| idempotency_key(key, &mut columns)).transpose();
        let idempotency_key = key.map_err(|error| Refusal::of_option(IDEMPOTENCY_KEY, error))?;
        let headers = headers(table, &mut columns)?;
        let default_method = if is_sink(table) { "POST" } else { "GET" };
        let method = table.text(LOOKUP_METHOD).or(table.text(INSERT_METHOD)).unwrap_or(default_method).to_owned();
        let mut request = Self { columns: Vec::new(), method, url, headers, body, idempotency_key };
        if !is_sink(table) {
            request.add_keys(table, &mut columns)?;
        }
        Ok(Self { columns: columns.used, ..request })
    }

    /// Sends the keys of a lookup that have no placeholder as the options say, or else as Flink does by default.
    fn add_keys(&mut self, table: &ConnectorSpec, columns: &mut Columns<'_>) -> Result<(), Refusal> {
        let is_get = self.method == "GET";
        if let Some(key) = [BODY_TEMPLATE, BODY_FIELDS].into_iter().find(|key| is_get && !list(table, key).is_empty()) {
            let error = Error::invalid("a GET request cannot have a body")
                .with_hint(format!("Set '{LOOKUP_METHOD}' = 'POST', or use placeholders in the URL."));
            return Err(Refusal::of_option(key, error));
        }
        let mut unsent = columns.available.to_vec();
        unsent.retain(|key| !columns.used.iter().any(|used| used == key));
        let mut parameters = pairs(table, NAMED_QUERY_FIELDS)?;
        parameters.extend(list(table, QUERY_FIELDS).into_iter().map(|name| (name, name)));
        if is_get && parameters.is_empty() && !self.url.has_placeholders() {
            parameters.extend(unsent.iter().map(|name| (*name, *name)));
        }
        for (column, name) in parameters {
            self.url
                .add_parameter(name, columns.index(column).map_err(|error| Refusal::of_option(QUERY_FIELDS, error))?);
            unsent.retain(|key| *key != column);
        }
        if !is_get && self.body.is_none() {
            let members = if table.text(BODY_FIELDS).is_some() { list(table, BODY_FIELDS) } else { unsent };
            let body = Template::of_members(&members, &mut |name| columns.index(name));
            self.body = Some(body.map_err(|error| Refusal::of_option(BODY_FIELDS, error))?);
        }
        Ok(())
    }
}

fn idempotency_key(text: &str, columns: &mut Columns<'_>) -> Result<Template> {
    let template = Template::of_header(text, &mut |name| columns.index(name))?;
    if !template.has_placeholders() {
        return Err(Error::invalid("all rows would have the same idempotency key")
            .with_hint("Name the columns that identify an event, as in '{{order_id}}-{{version}}'."));
    }
    Ok(template)
}

fn headers(table: &ConnectorSpec, columns: &mut Columns<'_>) -> Result<Vec<(String, Template)>, Refusal> {
    let mut headers = Vec::new();
    for (key, name, value) in header_options(table) {
        let refusal = |error| Refusal::of_option(key, error);
        check_header_name(&name).map_err(refusal)?;
        if is_sink(table) && name == idempotency_header(table) {
            let error = Error::invalid(format!("header {name} is reserved for the idempotency key"));
            return Err(refusal(error.with_hint(format!("Give its value in the option '{IDEMPOTENCY_KEY}'."))));
        }
        if name != "authorization" {
            headers.push((name, Template::of_header(value, &mut |name| columns.index(name)).map_err(refusal)?));
        }
    }
    check_header_name(&idempotency_header(table)).map_err(|error| Refusal::of_option(IDEMPOTENCY_HEADER, error))?;
    Ok(headers)
}

/// Returns the key, the lower-cased header name and the value of each option that sets a header.
pub(super) fn header_options(table: &ConnectorSpec) -> impl Iterator<Item = (&str, String, &str)> {
    table.options.iter().filter_map(|(key, value)| {
        let name = key.strip_prefix(prefix(table))?.strip_prefix("header.")?;
        Some((key.as_str(), name.to_ascii_lowercase(), value.as_str()))
    })
}

/// Returns the lower-cased name of the header in which a sink sends idempotency keys.
pub fn idempotency_header(table: &ConnectorSpec) -> String {
    table.text(IDEMPOTENCY_HEADER).unwrap_or("idempotency-key").to_ascii_lowercase()
}

fn check_header_name(name: &str) -> Result<()> {
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)) {
        return Err(
            Error::invalid(format!("'{name}' is not a valid header name")).with_hint("Use letters, digits and '-'.")
        );
    }
    if RESERVED_HEADERS.contains(&name) {
        return Err(Error::invalid(format!("header {name} cannot be set")).with_hint("Remove the option."));
    }
    Ok(())
}

fn list<'a>(table: &'a ConnectorSpec, key: &str) -> Vec<&'a str> {
    table.text(key).unwrap_or_default().split([';', ',']).map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

/// Parses a map from columns to other names.
fn pairs<'a>(table: &'a ConnectorSpec, key: &str) -> Result<Vec<(&'a str, &'a str)>, Refusal> {
    let pair = |entry: &'a str| entry.split_once(':').map(|(column, name)| (column.trim(), name.trim()));
    list(table, key).into_iter().map(pair).collect::<Option<_>>().ok_or_else(|| {
        Refusal::of_option(key, Error::invalid(format!("option '{key}' must have the form 'column:name,column:name'")))
    })
}
