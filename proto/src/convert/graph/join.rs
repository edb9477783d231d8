//! Converts the specs of joins.

use weir_types::graph::{JoinInput, JoinKind, JoinSpec, TimeBounds};
use weir_types::{Error, Result};

use super::{column, columns, indices, required, unknown};
use crate::pb::graph::v1 as pb;
use crate::pb::graph::v1::join::{Bounds, Kind};

fn both([left, right]: [usize; 2]) -> pb::JoinColumns {
    pb::JoinColumns { left: column(left), right: column(right) }
}

impl From<&JoinSpec> for pb::Join {
    fn from(join: &JoinSpec) -> Self {
        let JoinSpec { kind, inputs: [left, right], nulls_equal, condition, output, bounds, matches_at_window_end } =
            join;
        let kind = match kind {
            JoinKind::Inner => Kind::Inner,
            JoinKind::Left => Kind::Left,
            JoinKind::Right => Kind::Right,
            JoinKind::Full => Kind::Full,
            JoinKind::Semi => Kind::Semi,
            JoinKind::Anti => Kind::Anti,
        };
        let bounds = bounds.map(|bounds| match bounds {
            TimeBounds::Interval { times: [left, right], lower_ms, upper_ms } => {
                Bounds::Interval(pb::JoinInterval { left: column(left), right: column(right), lower_ms, upper_ms })
            }
            TimeBounds::Window { ends } => Bounds::Window(both(ends)),
            TimeBounds::Version { times } => Bounds::Version(both(times)),
            TimeBounds::Until { times, waits_ms: [left_wait_ms, right_wait_ms] } => {
                Bounds::Until(pb::JoinUntil { times: Some(both(times)), left_wait_ms, right_wait_ms })
            }
        });
        Self {
            kind: kind.into(),
            left: Some(left.into()),
            right: Some(right.into()),
            nulls_equal: nulls_equal.clone(),
            condition: condition.as_ref().map(Into::into),
            output: columns(output),
            bounds,
            matches_at_window_end: *matches_at_window_end,
        }
    }
}

impl TryFrom<pb::Join> for JoinSpec {
    type Error = Error;

    fn try_from(join: pb::Join) -> Result<Self> {
        let pb::Join { kind, left, right, nulls_equal, condition, output, bounds, matches_at_window_end } = join;
        let kind = match Kind::try_from(kind) {
            Ok(Kind::Inner) => JoinKind::Inner,
            Ok(Kind::Left) => JoinKind::Left,
            Ok(Kind::Right) => JoinKind::Right,
            Ok(Kind::Full) => JoinKind::Full,
            Ok(Kind::Semi) => JoinKind::Semi,
            Ok(Kind::Anti) => JoinKind::Anti,
            Ok(Kind::Unspecified) | Err(_) => return Err(unknown("kind of join")),
        };
        let of = |pb::JoinColumns { left, right }| [left as usize, right as usize];
        let bounds = match bounds {
            None => None,
            Some(Bounds::Interval(pb::JoinInterval { left, right, lower_ms, upper_ms })) => {
                Some(TimeBounds::Interval { times: of(pb::JoinColumns { left, right }), lower_ms, upper_ms })
            }
            Some(Bounds::Window(ends)) => Some(TimeBounds::Window { ends: of(ends) }),
            Some(Bounds::Version(times)) => Some(TimeBounds::Version { times: of(times) }),
            Some(Bounds::Until(pb::JoinUntil { times, left_wait_ms, right_wait_ms })) => Some(TimeBounds::Until {
                times: of(required(times, "a join's time columns")?),
                waits_ms: [left_wait_ms, right_wait_ms],
            }),
        };
        Ok(Self {
            kind,
            inputs: [required(left, "left input")?.into(), required(right, "right input")?.into()],
            nulls_equal,
            condition: condition.map(Into::into),
            output: indices(output),
            bounds,
            matches_at_window_end,
        })
    }
}

impl From<&JoinInput> for pb::JoinInput {
    fn from(input: &JoinInput) -> Self {
        let JoinInput { keys, retracting, columns: names, volatile } = input;
        Self { keys: columns(keys), retracting: *retracting, columns: names.clone(), volatile: columns(volatile) }
    }
}

impl From<pb::JoinInput> for JoinInput {
    fn from(input: pb::JoinInput) -> Self {
        let pb::JoinInput { keys, retracting, columns, volatile } = input;
        Self { keys: indices(keys), retracting, columns, volatile: indices(volatile) }
    }
}
