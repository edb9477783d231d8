//! Tells which expressions can fail, and turns their errors into user-facing messages that name the value and the cause,
//! without library internals.

use arrow::error::ArrowError;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Expr, Operator};

/// Returns whether evaluating the expression can fail for some input.
pub fn can_fail(expr: &Expr) -> bool {
    let mut found = false;
    let visited = expr.apply(|node| {
        found |= match node {
            Expr::BinaryExpr(binary) => {
                let constant = matches!(&*binary.right, Expr::Literal(value, _) if !value.is_null());
                // Division by a constant other than zero cannot fail; zero would have failed when it was folded.
                matches!(binary.op, Operator::Divide | Operator::Modulo) && !constant
            }
            Expr::ScalarFunction(call) => call_can_fail(call.func.name(), &call.args),
            _ => false,
        };
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    found || visited.is_err()
}

fn call_can_fail(name: &str, args: &[Expr]) -> bool {
    fn constant(arg: &Expr) -> Option<&ScalarValue> {
        if let Expr::Literal(value, _) = arg { Some(value) } else { None }
    }
    match crate::registry().lookup(name) {
        Some(definition) => definition.can_fail(&args.iter().map(constant).collect::<Vec<_>>()),
        // Field access and COALESCE are not in the registry. They fail only if an argument does.
        None => !["$field", "coalesce"].contains(&name),
    }
}

/// Returns the error of a check that the planner has added, which describes itself better than its expression does.
pub fn of_check(error: &DataFusionError) -> Option<&weir_types::Error> {
    if let DataFusionError::External(error) = error.find_root() { error.downcast_ref() } else { None }
}

/// Returns the reason why an expression could not be evaluated.
pub fn reason(error: &DataFusionError) -> String {
    match error.find_root() {
        // These messages come from the functions of this crate.
        DataFusionError::Execution(text) => text.clone(),
        DataFusionError::ArrowError(error, _) => of_arrow(error),
        _ => of_check(error).map_or_else(|| DEFECT.to_owned(), |error| error.message.clone()),
    }
}

/// The message for errors that input data cannot cause.
const DEFECT: &str = "its plan cannot be executed, which is a bug in Weir";

fn of_arrow(error: &ArrowError) -> String {
    match error {
        ArrowError::DivideByZero => "division by zero".to_owned(),
        ArrowError::ArithmeticOverflow(_) => "the result is out of range for its type".to_owned(),
        ArrowError::InvalidArgumentError(text)
        | ArrowError::ComputeError(text)
        | ArrowError::CastError(text)
        | ArrowError::ParseError(text) => text.clone(),
        ArrowError::OffsetOverflowError(_) => "the strings in one batch exceed the total size limit".to_owned(),
        _ => DEFECT.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use datafusion::common::{exec_datafusion_err, internal_datafusion_err};

    use super::*;

    #[test]
    fn a_librarys_words_about_itself_are_not_passed_on() {
        let arrow = |error| DataFusionError::ArrowError(Box::new(error), None);
        assert_eq!(reason(&arrow(ArrowError::DivideByZero)), "division by zero");
        assert_eq!(
            reason(&exec_datafusion_err!("'x' cannot be cast to INT").context("within")),
            "'x' cannot be cast to INT"
        );
        assert_eq!(reason(&internal_datafusion_err!("should have been simplified")), DEFECT);
    }
}
