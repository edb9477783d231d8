//! Lowers relations to dataflow nodes. It merges adjacent calcs, computes the keys and arguments of aggregates upstream
//! of them, and adds the sinks. Each kind of operator has its own file.

mod assigner;
mod calls;
pub(crate) mod changelog;
mod conflicts;
mod copies;
mod correlate;
mod dead_letters;
mod group;
mod join;
mod late;
mod linking;
mod lowering;
mod materialized;
mod newest;
mod node;
mod pattern;
mod piece;
mod prune;
mod rank;
mod sessions;
mod shared;
mod state_ttls;
mod temporal_filters;
mod uid;
mod uid_text;
mod window;
mod window_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::changelog::Takes;
use weir_types::graph::WindowSpec;
use weir_types::ids::OperatorUid;
use weir_types::{Code, Error, Result};

use crate::relations::deduplicated::as_append_only;
use crate::relations::{Column, Kind, Rel, Table, column};
use crate::settings::Settings;
use lowering::Piece;

pub(crate) use calls::{Round, source_column, source_rounds, table_columns, watermark_columns};
pub(crate) use dead_letters::DeadLetterSink;
pub(crate) use lowering::Lowering;
pub(crate) use materialized::materialized_state_uids;
pub(crate) use node::{EachKind, EachNode, GroupNode, Input, JoinNode, Node, NodeKind, SinkNode, WindowNode};
pub(crate) use pattern::{ConditionNode, PatternNode, VariableNode};
pub(crate) use state_ttls::assign_state_ttls;
pub(crate) use uid::uid_prefix;

/// The nodes of a job, with the properties that lowering has found for some of its operators.
#[derive(Default)]
pub(crate) struct LoweredJob {
    pub(crate) nodes: Vec<Node>,
    /// The operators that differ from an earlier one only in their filters.
    pub(crate) by_order: Vec<OperatorUid>,
    /// The operators that must run in one subtask to keep the [order of their windows](window_order).
    pub(crate) serial: BTreeSet<OperatorUid>,
    /// The sources that the tables of a group share, and the operators that turn their upserts into changes.
    pub(crate) shared: BTreeSet<OperatorUid>,
}

impl<'a> Lowering<'a> {
    /// Sets whether the job runs in batch mode, in which its sinks receive only final rows.
    pub(crate) fn with_batch_mode(mut self, is_batch: bool) -> Self {
        self.uids.is_batch = is_batch;
        self
    }

    /// Sets whether window aggregates emit their results while the windows are open.
    pub(crate) fn with_early_results(self, emits_early: bool) -> Self {
        Self { emits_early, ..self }
    }

    /// Sets the id of the only table that is lowered, if it belongs to a group.
    pub(crate) fn with_table_id(mut self, id: Option<String>) -> Self {
        self.uids.table_id = id;
        self
    }

    /// Lowers `INSERT INTO table`. `rel` must have the table's columns.
    pub(crate) fn insert(&mut self, table: &Arc<Table>, rel: &Arc<Rel>, at: Location) -> Result<()> {
        self.uids.lead_to(table);
        self.insert_from = self.nodes.len();
        let settled = if table.connector.takes() == Takes::Inserts { as_append_only(rel) } else { None };
        let rel = settled.as_ref().unwrap_or(rel);
        self.settled.extend(settled.clone());
        let pieces = self.pieces(rel)?;
        let inputs = pieces.into_iter().map(|piece| Input::only(self.materialise(piece, &rel.columns))).collect();
        self.sink(table, at, rel.columns.clone(), inputs, false);
        Ok(())
    }

    /// Completes the nodes. Unless `as_they_come` is set, changes are reordered by the sink's primary key where
    /// necessary, and windows are kept in order.
    ///
    /// # Errors
    /// `UNSUPPORTED` if a sink's rows would have to be stored in state but cannot be.
    pub(crate) fn finish(mut self, settings: &Settings) -> Result<LoweredJob> {
        let as_they_come = settings.as_they_come;
        let mut nodes = self.nodes;
        if self.emits_early && nodes.iter().any(|node| matches!(node.kind, NodeKind::Window(_))) {
            return Err(Error::new(Code::Unsupported, "a window of the job cannot emit early results").with_hint(
                "Early firing needs event-time TUMBLE, HOP or CUMULATE windows without 'late-rows.table'. Set the \
                 option before the views that contain them.",
            ));
        }
        prune::prune(&mut nodes, &self.uids.shared);
        if self.uids.is_batch {
            nodes = changelog::with_final_rows(nodes, &mut self.uids)?;
        } else {
            let warnings =
                temporal_filters::add_temporal_filters(&mut nodes, &mut self.uids, settings.temporal_filters)?;
            warnings.into_iter().for_each(|warning| self.catalog.remark(warning));
        }
        nodes = calls::with_call_nodes(nodes, &mut self.uids, &settings.functions)?;
        conflicts::resolve(&mut nodes, &mut self.uids)?;
        if !as_they_come {
            newest::put_in_order(&mut nodes, &mut self.uids, self.catalog.as_written)?;
        }
        materialized::store_rows(&mut nodes, &mut self.uids)?;
        let client = nodes.iter().position(|node| matches!(&node.kind, NodeKind::Sink(sink) if sink.is_client()));
        if let Some(client) = client {
            let hidden = changelog::add_identity_columns(&mut nodes, client)?;
            nodes[client].columns.extend(hidden);
        }
        let serial = match as_they_come || self.uids.is_batch {
            true => BTreeSet::new(),
            false => window_order::preserve(&mut nodes, &self.cumulative, &mut self.uids)?,
        };
        let shared = std::mem::take(&mut self.uids.shared);
        Ok(LoweredJob { nodes, by_order: self.uids.by_order(), serial, shared })
    }

    /// Returns the state TTLs that hints set, by operator uid.
    pub(crate) fn state_ttls(&self) -> BTreeMap<OperatorUid, u64> {
        self.ttls.clone()
    }

    /// Returns the join order explanations, by operator uid.
    pub(crate) fn reasons(&self) -> BTreeMap<OperatorUid, String> {
        self.reasons.clone()
    }

    fn sink(&mut self, table: &Arc<Table>, at: Location, columns: Vec<Column>, inputs: Vec<Input>, late: bool) {
        let uid = Some(self.uids.of_sink(table, late));
        let kind = NodeKind::Sink(SinkNode {
            table: Arc::clone(table),
            at,
            updating: false,
            ignores_update_before: false,
            volatile: Vec::new(),
        });
        self.nodes.push(Node { kind, columns, inputs, uid });
    }

    fn pieces(&mut self, rel: &Arc<Rel>) -> Result<Vec<Piece>> {
        budget::check();
        let whole = |node: usize| Piece::whole(node, rel.columns.len());
        match &rel.kind {
            Kind::Scan(table) => {
                table.check_usable()?;
                self.late_table_of(table)?;
                let node = self.source(table);
                Ok(vec![Piece { node, predicate: None, exprs: table_columns(table, self.uids.table_id.is_some()) }])
            }
            Kind::Calc { input, predicate, exprs } if join::is_below(input) => {
                self.selected(input, predicate.clone(), exprs.clone())
            }
            Kind::Join(_) => self.selected(rel, None, (0..rel.columns.len()).map(column).collect()),
            Kind::Calc { input, predicate, exprs } => {
                let pieces = self.pieces(input)?;
                let compose = |piece| self.compose(piece, predicate.as_ref(), exprs, &input.columns);
                Ok(pieces.into_iter().map(compose).collect())
            }
            Kind::Window { window: WindowSpec::Session { .. }, .. } => self.in_sessions(rel),
            Kind::Window { .. } => self.in_windows(rel),
            Kind::Aggregate { .. } => self.aggregate(rel),
            Kind::Group { .. } => {
                let node = match self.known(rel) {
                    Some(node) => node,
                    None => self.group_node(rel)?,
                };
                Ok(vec![whole(node)])
            }
            Kind::StateTtl { input, ttl_ms, at } => {
                let outer = self.ttl_ms.replace(*ttl_ms);
                let pieces = self.pieces(input)?;
                if self.ttl_ms.take().is_some() {
                    let line = at.line;
                    self.catalog
                        .remark(format!("line {line}: STATE_TTL has no effect: the query keeps no state of its own"));
                }
                self.ttl_ms = outer;
                Ok(pieces)
            }
            Kind::Rank { .. } => self.rank(rel),
            Kind::Over { .. } => self.over(rel),
            Kind::Pattern { .. } => self.pattern(rel),
            Kind::Correlate { input, each } => self.each(rel, input, each),
            Kind::Conversion { input, conversion } => {
                let pieces = self.pieces(input)?;
                let convert = |piece| {
                    let inputs = vec![Input::only(self.materialise(piece, &input.columns))];
                    let kind = NodeKind::Conversion(conversion.clone());
                    self.nodes.push(Node { kind, columns: rel.columns.clone(), inputs, uid: None });
                    whole(self.nodes.len() - 1)
                };
                Ok(pieces.into_iter().map(convert).collect())
            }
            Kind::Union(inputs) => {
                let pieces = inputs.iter().map(|input| self.pieces(input)).collect::<Result<Vec<_>>>()?;
                Ok(pieces.into_iter().flatten().collect())
            }
        }
    }

    fn source(&mut self, table: &Arc<Table>) -> usize {
        if let Some(node) = self.sources.get(&Arc::as_ptr(table)) {
            return *node;
        }
        let is_shared = self.is_shared(table);
        let uid = Some(self.uids.of_source(table, is_shared));
        let columns = table.columns.clone();
        self.nodes.push(Node { kind: NodeKind::Source(Arc::clone(table)), columns, inputs: Vec::new(), uid });
        self.sources.insert(Arc::as_ptr(table), self.nodes.len() - 1);
        self.nodes.len() - 1
    }
}
