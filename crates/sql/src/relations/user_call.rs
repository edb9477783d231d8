//! Calls of Python and Java functions within expressions. They exist only during planning: lowering moves each into an
//! operator of its own.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{
    Case, ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::prelude::Expr;
use weir_functions::budget;
use weir_types::function::{BoundFunction, FunctionId};

/// The function of a call. See [`weir_types::graph::FunctionCall`] for table and aggregate functions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct UserCall {
    pub(crate) id: FunctionId,
    pub(crate) result: DataType,
    /// The name, with a prefix that no built-in function has.
    name: String,
    signature: Signature,
}

impl UserCall {
    /// Builds a call whose value has the type `result`.
    pub(crate) fn expr(id: FunctionId, function: &BoundFunction, result: DataType, arguments: Vec<Expr>) -> Expr {
        let volatility = if function.signature.is_deterministic { Volatility::Immutable } else { Volatility::Volatile };
        let signature =
            if arguments.is_empty() { Signature::nullary(volatility) } else { Signature::variadic_any(volatility) };
        let name = format!("$${}", function.definition.name.to_lowercase());
        ScalarUDF::new_from_impl(Self { id, result, name, signature }).call(arguments)
    }

    /// Returns the function and the arguments if `expr` is such a call.
    pub(crate) fn of(expr: &Expr) -> Option<(&Self, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Some((call.func.inner().downcast_ref::<Self>()?, call.args.as_slice()))
    }

    /// Returns the function's lowercase name.
    pub(crate) fn sql_name(&self) -> &str {
        self.name.trim_start_matches('$')
    }
}

impl ScalarUDFImpl for UserCall {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    /// Fails, so that constant folding keeps the call.
    fn invoke_with_args(&self, _arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        exec_err!("function {} cannot be evaluated during planning", self.sql_name())
    }
}

/// Returns whether an expression calls a Python or Java function.
pub(crate) fn has_user_calls(expr: &Expr) -> bool {
    budget::check();
    expr.exists(|node| Ok(UserCall::of(node).is_some())).unwrap_or_default()
}

/// Returns the Python and Java functions that an expression calls.
pub(crate) fn user_functions_in(expr: &Expr) -> Vec<FunctionId> {
    let mut functions = Vec::new();
    let visited = expr.apply(|node| {
        functions.extend(UserCall::of(node).map(|(call, _)| call.id));
        Ok(TreeNodeRecursion::Continue)
    });
    debug_assert!(visited.is_ok(), "the closure never fails");
    functions
}

/// Returns an expression that evaluates `expr` only where `guard` is true, and is NULL elsewhere.
pub(crate) fn only_if(guard: Option<&Expr>, expr: Expr) -> Expr {
    let Some(guard) = guard else { return expr };
    budget::charge_expr(guard);
    Expr::Case(Case::new(None, vec![(Box::new(guard.clone()), Box::new(expr))], None))
}
