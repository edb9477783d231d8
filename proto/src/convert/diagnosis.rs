//! Converts the edges of a job's graph for clients.

use weir_types::graph::{Edge, Exchange, Output};

use crate::pb::client::v1 as pb;

impl From<&Edge> for pb::OperatorEdge {
    fn from(edge: &Edge) -> Self {
        let exchange = match edge.exchange {
            Exchange::Chained => "CHAINED",
            Exchange::Forward => "FORWARD",
            Exchange::Hash { .. } => "HASH",
            Exchange::Rebalance => "REBALANCE",
        };
        Self {
            from: edge.from.0,
            to: edge.to.0,
            input: edge.input as u32,
            exchange: exchange.to_owned(),
            late: edge.output == Output::Late,
            dead_letters: edge.output == Output::DeadLetters,
        }
    }
}
