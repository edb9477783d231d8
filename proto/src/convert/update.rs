//! Converts the handover in the deployment of an update.

use weir_types::time::Millis;
use weir_types::update::Handover;
use weir_types::{Error, Result};

use super::required;
use crate::pb::control::v1 as control;

fn malformed(error: serde_json::Error) -> Error {
    Error::invalid("the instructions of an update are malformed").with_detail(error.to_string())
}

impl From<&Handover> for control::Handover {
    fn from(handover: &Handover) -> Self {
        let Handover { previous, seeded_edges, seeds_in_background, corrections, abandoned, holds_sources, taken_at } =
            handover;
        Self {
            previous: Some(previous.into()),
            seeded_edges: seeded_edges.clone(),
            seeds_in_background: *seeds_in_background,
            corrections: serde_json::to_string(corrections).unwrap_or_default(),
            abandoned: abandoned.as_ref().map(Into::into),
            holds_sources: *holds_sources,
            taken_at_ms: taken_at.0,
        }
    }
}

impl TryFrom<control::Handover> for Handover {
    type Error = Error;

    fn try_from(handover: control::Handover) -> Result<Self> {
        let control::Handover {
            previous,
            seeded_edges,
            seeds_in_background,
            corrections,
            abandoned,
            holds_sources,
            taken_at_ms,
        } = handover;
        Ok(Self {
            previous: required("previous graph", previous)?.try_into()?,
            seeded_edges,
            seeds_in_background,
            corrections: serde_json::from_str(&corrections).map_err(malformed)?,
            abandoned: abandoned.map(TryInto::try_into).transpose()?,
            holds_sources,
            taken_at: Millis(taken_at_ms),
        })
    }
}
