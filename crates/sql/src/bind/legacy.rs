//! Binds expressions with the narrower decimal types of `table.legacy-types`. [`crate::syntax::legacy`] marks the
//! affected expressions.
//!
//! Invariant: the result is exactly the expression that earlier releases produced, because the names and types of their
//! state derive from it.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use sqlparser::ast;
use weir_functions::types::{self, Arithmetic};
use weir_types::Result;

use super::context::{Context, Value};
use crate::syntax::legacy::Narrower;

impl Context<'_> {
    pub(super) fn legacy(self, expr: &ast::Expr) -> Result<Value> {
        match Narrower::of(expr) {
            Some(Narrower::Literal) => Ok(without_leading_zeros(self.bind(expr)?)),
            Some(Narrower::Whole(name, number)) => self.call(name, vec![self.bind(number)?]),
            Some(Narrower::Remainder(left, right)) => self.narrow_remainder(self.bind(left)?, self.bind(right)?),
            None => self.bind(expr),
        }
    }

    fn narrow_remainder(self, left: Value, right: Value) -> Result<Value> {
        let left = if left.data_type == DataType::Null { self.cast(left, &right.data_type)? } else { left };
        let right = if right.data_type == DataType::Null { self.cast(right, &left.data_type)? } else { right };
        let both = [&left.data_type, &right.data_type];
        match both.into_iter().all(types::is_exact) && !both.into_iter().all(DataType::is_signed_integer) {
            true => self.decimal_arithmetic(Arithmetic::Modulo, left, right),
            false => self.arithmetic_of(Arithmetic::Modulo, left, right),
        }
    }
}

fn without_leading_zeros(literal: Value) -> Value {
    let Some(&ScalarValue::Decimal128(Some(digits), _, scale)) = literal.as_literal() else { return literal };
    let precision = digits.checked_ilog10().map_or(1, |power| power as u8 + 1).max(scale as u8);
    Value::literal(ScalarValue::Decimal128(Some(digits), precision, scale))
}
