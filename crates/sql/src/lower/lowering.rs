//! What nodes are built from, and those that have been.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use datafusion::prelude::Expr;
use sqlparser::tokenizer::Location;
use weir_types::Error;
use weir_types::ids::OperatorUid;

use super::node::Node;
use super::uid::Uids;
use crate::error::invalid;
use crate::query::hints::UID_HINT;
use crate::relations::{Rel, Table, column};
use crate::tables::Catalog;

/// Builds nodes.
pub(crate) struct Lowering<'a> {
    pub(super) nodes: Vec<Node>,
    pub(super) catalog: &'a Catalog,
    pub(super) time_zone: &'a str,
    pub(super) uids: Uids,
    pub(super) sources: HashMap<*const Table, usize>,
    pub(super) aggregates: HashMap<*const Rel, usize>,
    /// For the next operator that keeps state.
    pub(super) ttl_ms: Option<u64>,
    pub(super) ttls: BTreeMap<OperatorUid, u64>,
    pub(super) reasons: BTreeMap<OperatorUid, String>,
    /// The first node of the INSERT at hand.
    pub(super) insert_from: usize,
    pub(super) joins: Vec<Joined>,
    /// By relation: what it has become, where it is read more than once.
    pub(super) each: HashMap<*const Rel, Vec<usize>>,
    /// Relations that were made here. Relations are told apart by where they are, so that they must stay there.
    pub(super) settled: Vec<Arc<Rel>>,
}

impl<'a> Lowering<'a> {
    pub(crate) fn new(catalog: &'a Catalog, time_zone: &'a str) -> Self {
        let sources = HashMap::new();
        let aggregates = HashMap::new();
        let each = HashMap::new();
        Self {
            nodes: Vec::new(),
            catalog,
            time_zone,
            uids: Uids::default(),
            sources,
            aggregates,
            ttl_ms: None,
            ttls: BTreeMap::new(),
            reasons: BTreeMap::new(),
            insert_from: 0,
            joins: Vec::new(),
            each,
            settled: Vec::new(),
        }
    }
}

/// The error of a hint about state that is not there.
pub(super) fn keeps_no_state(at: Location) -> Error {
    invalid(at, "STATE_TTL cannot be used on a query that keeps no state of its own").with_hint(UID_HINT)
}

/// A join that is a node already, with what it was asked for.
pub(super) struct Joined {
    pub(super) rel: *const Rel,
    pub(super) condition: Option<Expr>,
    pub(super) columns: Vec<usize>,
    pub(super) node: usize,
}

/// A relation as a projection and filter on a node. A UNION ALL has several.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) node: usize,
    pub(super) predicate: Option<Expr>,
    pub(super) exprs: Vec<Expr>,
}

impl Piece {
    /// All columns of a node.
    pub(super) fn whole(node: usize, columns: usize) -> Self {
        Self { node, predicate: None, exprs: (0..columns).map(column).collect() }
    }
}
