//! The state of the lowering pass: its context and the nodes built so far.

use std::collections::{BTreeMap, BTreeSet, HashMap};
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

/// The builder that turns relations into dataflow nodes.
pub(crate) struct Lowering<'a> {
    pub(super) nodes: Vec<Node>,
    pub(super) catalog: &'a Catalog,
    pub(super) time_zone: &'a str,
    pub(super) uids: Uids,
    pub(super) emits_early: bool,
    pub(super) sources: HashMap<*const Table, usize>,
    pub(super) aggregates: HashMap<*const Rel, usize>,
    /// The pending STATE_TTL hint, which applies to the next stateful operator.
    pub(super) ttl_ms: Option<u64>,
    pub(super) ttls: BTreeMap<OperatorUid, u64>,
    pub(super) reasons: BTreeMap<OperatorUid, String>,
    /// The operators with a window among their keys whose windows can have the same start.
    pub(super) cumulative: BTreeSet<OperatorUid>,
    /// The index of the first node of the current INSERT.
    pub(super) insert_from: usize,
    pub(super) joins: Vec<Joined>,
    /// The replacement of each join that has a call on both of its inputs in its condition.
    pub(super) rewritten_joins: HashMap<*const Rel, Arc<Rel>>,
    /// The nodes of each lookup or UNNEST relation, for reuse if the relation is read again.
    pub(super) each: HashMap<*const Rel, Vec<usize>>,
    /// Relations created during lowering. They are kept alive because relations are identified by address.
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
            emits_early: false,
            sources,
            aggregates,
            ttl_ms: None,
            ttls: BTreeMap::new(),
            reasons: BTreeMap::new(),
            cumulative: BTreeSet::new(),
            insert_from: 0,
            joins: Vec::new(),
            rewritten_joins: HashMap::new(),
            each,
            settled: Vec::new(),
        }
    }
}

/// Creates the error for a STATE_TTL hint on a stateless query.
pub(super) fn keeps_no_state(at: Location) -> Error {
    invalid(at, "STATE_TTL cannot be used on a query that keeps no state of its own").with_hint(UID_HINT)
}

/// A join that has been lowered, with the filter and the output columns that were pushed into it.
pub(super) struct Joined {
    pub(super) rel: *const Rel,
    pub(super) condition: Option<Expr>,
    pub(super) columns: Vec<usize>,
    pub(super) node: usize,
}

/// A pending projection and filter on a node's output. A relation lowers to one piece, or to several for UNION ALL.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) node: usize,
    pub(super) predicate: Option<Expr>,
    pub(super) exprs: Vec<Expr>,
}

impl Piece {
    /// Creates a piece that selects all columns of a node.
    pub(super) fn whole(node: usize, columns: usize) -> Self {
        Self { node, predicate: None, exprs: (0..columns).map(column).collect() }
    }
}
