//! Aggregate calls that are rewritten as other calls: those with `IGNORE NULLS`, and PERCENTILE with frequencies.

use arrow::datatypes::{DataType, Field};
use sqlparser::ast::{
    self, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    NullTreatment,
};
use weir_functions::types;
use weir_types::Result;

use super::context::{Context, Value};
use crate::error::{invalid, unsupported};
use crate::syntax::clauses::arguments;

impl Context<'_> {
    /// Rewrites and binds a call. Returns `None` if the call needs no rewriting.
    pub(super) fn respelled(self, name: &str, call: &ast::Function) -> Result<Option<Value>> {
        if let ("PERCENTILE", [number, fraction, frequency]) = (name, arguments(call).as_slice()) {
            return self.percentile_by_frequency(call, [number, frequency], fraction).map(Some);
        }
        let Some(treatment) = null_treatment(call) else { return Ok(None) };
        let mut plain = ast::Function { null_treatment: None, ..call.clone() };
        if let FunctionArguments::List(list) = &mut plain.args {
            list.clauses.retain(|clause| !matches!(clause, FunctionArgumentClause::IgnoreOrRespectNulls(_)));
        }
        match (name, treatment, arguments(call).as_slice()) {
            ("ARRAY_AGG", NullTreatment::IgnoreNulls, [value]) => {
                let present = Box::new(Expr::IsNotNull(Box::new(Expr::clone(value))));
                plain.filter = Some(match plain.filter.take() {
                    Some(left) => Box::new(Expr::BinaryOp { left, op: BinaryOperator::And, right: present }),
                    None => present,
                });
            }
            // This is already the default behaviour of these functions.
            ("ARRAY_AGG" | "LAG" | "LEAD" | "NTH_VALUE", NullTreatment::RespectNulls, _)
            | ("FIRST_VALUE" | "LAST_VALUE", NullTreatment::IgnoreNulls, _) => {}
            _ => return Err(unsupported(self.at, format!("{treatment} in {name}"), "Remove it.")),
        }
        self.function(&plain).map(Some)
    }

    /// Binds PERCENTILE as a scalar function over an `ARRAY_AGG` of (number, frequency) pairs.
    fn percentile_by_frequency(self, call: &ast::Function, pair: [&Expr; 2], fraction: &Expr) -> Result<Value> {
        let mut gathering = ast::Function { name: vec![Ident::new("ARRAY_AGG")].into(), ..call.clone() };
        if let FunctionArguments::List(list) = &mut gathering.args {
            list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Tuple(pair.map(Expr::clone).into())))];
        }
        let list_of = |element| DataType::List(Field::new("element", element, true).into());
        let pair = vec![Field::new("number", DataType::Float64, true), Field::new("frequency", DataType::Int64, true)];
        let fraction = self.bind(fraction)?;
        let fractions = if fraction.data_type.is_nested() { list_of(DataType::Float64) } else { DataType::Float64 };
        let mut values = Vec::with_capacity(2);
        for (value, wanted) in
            [(self.function(&gathering)?, list_of(DataType::Struct(pair.into()))), (fraction, fractions)]
        {
            if !types::casts_implicitly(&value.data_type, &wanted) {
                return Err(invalid(
                    self.at,
                    "PERCENTILE takes a number, a fraction or an ARRAY of them, and an integer",
                ));
            }
            values.push(self.cast(value, &wanted)?);
        }
        self.call("$percentile", values)
    }
}

/// Returns the call's `IGNORE NULLS` or `RESPECT NULLS`, which may be inside or after the parentheses.
fn null_treatment(call: &ast::Function) -> Option<NullTreatment> {
    let FunctionArguments::List(list) = &call.args else { return call.null_treatment };
    let within = list.clauses.iter().find_map(|clause| match clause {
        FunctionArgumentClause::IgnoreOrRespectNulls(treatment) => Some(*treatment),
        _ => None,
    });
    call.null_treatment.or(within)
}
