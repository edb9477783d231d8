//! The comparison operators of all types, which follow from the order of [`Datum`](crate::Datum).

use std::cmp::Ordering;
use std::sync::Arc;

use crate::params::{BOOL, FLOAT4, FLOAT8, INT2, INT4, INT8, NAME, TEXT};
use crate::{Body, Call, Comparison, Function, Param, Registry, Scalar};

impl Comparison {
    /// All comparisons.
    pub const ALL: [Self; 6] =
        [Self::Equal, Self::NotEqual, Self::Less, Self::LessOrEqual, Self::Greater, Self::GreaterOrEqual];

    /// Returns the symbol of the operator.
    pub fn symbol(self) -> &'static str {
        ["=", "<>", "<", "<=", ">", ">="][self as usize]
    }

    /// Returns whether the comparison is true for operands in this order.
    pub fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// Returns the function for `GREATEST`, whose arguments the binder casts to their common type.
pub fn greatest() -> Arc<Function> {
    extreme("greatest", Ordering::Greater)
}

/// Returns the function for `LEAST`, whose arguments the binder casts to their common type.
pub fn least() -> Arc<Function> {
    extreme("least", Ordering::Less)
}

fn extreme(name: &str, wanted: Ordering) -> Arc<Function> {
    let choose = move |call: &Call<'_>| {
        let values = call.arguments.iter().filter(|value| !value.is_null());
        Ok(values.reduce(|best, next| if next.cmp(best) == wanted { next } else { best }).cloned().into())
    };
    let function = Function::new(name, &[Param::AnyCompatible], Param::AnyCompatible, Body::Scalar(Arc::new(choose)));
    Arc::new(Function { is_variadic: true, is_strict: false, ..function })
}

pub(crate) fn register(registry: &mut Registry) {
    use Scalar::*;
    let ordered = [
        Bool,
        Bytea,
        Char,
        Numeric,
        Bpchar,
        Uuid,
        Jsonb,
        Date,
        Time,
        TimeTz,
        Timestamp,
        TimestampTz,
        Interval,
        Oid,
        OidVector,
    ];
    let singles = ordered.map(Param::Scalar).into_iter().chain([Param::AnyArray, Param::Record]);
    let mut pairs: Vec<[Param; 2]> = singles.map(|operand| [operand; 2]).collect();
    // The types of a family share a representation, so they are compared without a cast.
    for family in [&[INT2, INT4, INT8][..], &[FLOAT4, FLOAT8], &[TEXT, NAME]] {
        pairs.extend(family.iter().flat_map(|left| family.iter().map(|right| [*left, *right])));
    }
    for comparison in Comparison::ALL {
        for operands in &pairs {
            registry.add(Function::new(comparison.symbol(), operands, BOOL, Body::Comparison(comparison)));
        }
    }
}
