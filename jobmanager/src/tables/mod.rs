//! Management of the external tables that jobs read and write, through their connectors.

pub(crate) mod checks;
pub(crate) mod duplicates;
pub(crate) mod extents;
pub(crate) mod identities;
pub(crate) mod output;
pub(crate) mod renewal;
pub(crate) mod schemas;
pub(crate) mod sources;
pub(crate) mod tags;
