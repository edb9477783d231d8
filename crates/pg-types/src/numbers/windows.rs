//! The signatures of the window functions.

use crate::Param::{AnyCompatible, AnyElement};
use crate::params::{FLOAT8, INT4, INT8};
use crate::{Body, Function, Param, Registry, WindowKind};

const SIGNATURES: &[(&str, &[Param], Param, WindowKind)] = &[
    ("row_number", &[], INT8, WindowKind::RowNumber),
    ("rank", &[], INT8, WindowKind::Rank),
    ("dense_rank", &[], INT8, WindowKind::DenseRank),
    ("percent_rank", &[], FLOAT8, WindowKind::PercentRank),
    ("cume_dist", &[], FLOAT8, WindowKind::CumeDist),
    ("ntile", &[INT4], INT4, WindowKind::Ntile),
    ("lag", &[AnyElement], AnyElement, WindowKind::Lag),
    ("lag", &[AnyElement, INT4], AnyElement, WindowKind::Lag),
    ("lag", &[AnyCompatible, INT4, AnyCompatible], AnyCompatible, WindowKind::Lag),
    ("lead", &[AnyElement], AnyElement, WindowKind::Lead),
    ("lead", &[AnyElement, INT4], AnyElement, WindowKind::Lead),
    ("lead", &[AnyCompatible, INT4, AnyCompatible], AnyCompatible, WindowKind::Lead),
    ("first_value", &[AnyElement], AnyElement, WindowKind::FirstValue),
    ("last_value", &[AnyElement], AnyElement, WindowKind::LastValue),
    ("nth_value", &[AnyElement, INT4], AnyElement, WindowKind::NthValue),
];

pub(super) fn register(registry: &mut Registry) {
    for &(name, parameters, result, kind) in SIGNATURES {
        registry.add(Function::new(name, parameters, result, Body::Window(kind))).accepts_nulls();
    }
}
