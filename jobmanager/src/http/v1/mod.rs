//! The handlers of version 1 of the API, with one module for each kind of resource.
//!
//! The doc comments of request types are published in the OpenAPI document.

mod access;
mod artifacts;
mod cluster;
mod jobs;
mod quotas;
mod records;
mod snapshots;
mod sql;
mod state;
mod streams;
mod tables;

use serde::Deserialize;
use utoipa::IntoParams;
use weir_types::{Error, Result};

use super::routes::Routes;

pub(super) fn routes() -> Routes {
    let mut routes = Routes::default();
    access::register(&mut routes);
    artifacts::register(&mut routes);
    cluster::register(&mut routes);
    jobs::register(&mut routes);
    quotas::register(&mut routes);
    records::register(&mut routes);
    snapshots::register(&mut routes);
    sql::register(&mut routes);
    state::register(&mut routes);
    streams::register(&mut routes);
    tables::register(&mut routes);
    routes
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct NameScope {
    /// The namespace in which a name is resolved.
    namespace: Option<String>,
}

/// Splits a query parameter at its commas.
fn comma_separated(parameter: Option<&str>) -> impl Iterator<Item = &str> {
    parameter.unwrap_or_default().split(',').filter(|item| !item.is_empty())
}

/// Splits a query parameter of the form `a=1,b=2`.
fn pairs(parameter: Option<&str>) -> Result<Vec<(&str, &str)>> {
    comma_separated(parameter)
        .map(|pair| {
            pair.split_once('=').ok_or_else(|| Error::invalid(format!("{pair:?} does not have the form KEY=VALUE")))
        })
        .collect()
}
