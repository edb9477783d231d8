//! The tables and views that a script declares, with their columns and options.

mod catalog;
pub(crate) mod changelog;
pub(crate) mod column_types;
pub(crate) mod create;
mod declared;
pub(crate) mod external_catalog;
pub(crate) mod fixtures;
pub(crate) mod flink_options;
pub(crate) mod formats;
pub(crate) mod inferred;
mod legacy_options;
pub(crate) mod metadata;
pub(crate) mod options;
mod unavailable;
pub(crate) mod upsert;
pub(crate) mod view_queries;

pub(crate) use catalog::{Broken, Catalog, DeclarationText, Entry};
