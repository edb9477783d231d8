//! Traverses the nodes of a chain, each before its downstream nodes.

use std::sync::Arc;

use weir_operators::element::Watermark;
use weir_types::Result;
use weir_types::ids::OperatorUid;

use super::{Link, Node, Stage, named};
use crate::output_position::OutputPosition;
use crate::runtime::memory::SnapshotAccount;
use crate::runtime::written_keys::WrittenKeys;

/// The view of a node that a visitor receives.
pub(super) struct Visited<'a> {
    pub(super) name: &'a str,
    pub(super) uid: Option<&'a OperatorUid>,
    pub(super) watermark: Watermark,
    pub(super) stage: &'a mut Stage,
    pub(super) snapshots: &'a Arc<SnapshotAccount>,
    pub(super) written_keys: Option<&'a WrittenKeys>,
    pub(super) output_position: Option<&'a OutputPosition>,
    pub(super) latest_window_end_ms: Option<i64>,
}

impl Node {
    /// Visits this node and all downstream nodes.
    pub(super) fn visit<'a>(&'a mut self, visit: &mut dyn FnMut(Visited<'a>) -> Result<()>) -> Result<()> {
        let Self {
            name,
            uid,
            stage,
            links,
            watermark,
            snapshots,
            written_keys,
            output_position,
            latest_window_end,
            ..
        } = self;
        let latest_window_end_ms = latest_window_end.and_then(|latest| latest.end_ms);
        let written_keys = written_keys.as_ref();
        let visited = Visited {
            name,
            uid: uid.as_ref(),
            watermark: *watermark,
            stage,
            snapshots,
            written_keys,
            output_position: output_position.as_ref(),
            latest_window_end_ms,
        };
        visit(visited).map_err(|error| named(name, error))?;
        for (_, link) in links {
            if let Link::Node(node) = link {
                node.visit(visit)?;
            }
        }
        Ok(())
    }
}
