//! `CURRENT_WATERMARK`, which returns the watermark of the operator that evaluates the expression. The operator
//! supplies it through a thread-local variable.

use std::cell::Cell;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Result, ScalarValue, exec_err};
use datafusion::logical_expr::ColumnarValue;
use datafusion::prelude::Expr;

use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature};

const NAME: &str = "$current_watermark";

/// The function definition. Its time attribute argument determines only the result type.
pub(super) const FUNCTIONS: &[Definition] = &[Definition {
    name: NAME,
    aliases: &[],
    signature: Signature {
        params: &[Param::Timestamp],
        required: 1,
        variadic: false,
        returns: Returns::Computed(in_ms),
    },
    nulls: Nulls::Maybe,
    volatile: true,
    fails: Fails::Maybe,
    eval: current_watermark,
}];

thread_local! {
    static WATERMARK_MS: Cell<Option<i64>> = const { Cell::new(None) };
}

/// Runs `compute` with this thread's current watermark set to `watermark_ms`. `i64::MIN` means that there is no
/// watermark yet.
pub fn at_watermark<T>(watermark_ms: i64, compute: impl FnOnce() -> T) -> T {
    struct Before(Option<i64>);
    impl Drop for Before {
        fn drop(&mut self) {
            WATERMARK_MS.set(self.0);
        }
    }
    let _before = Before(WATERMARK_MS.replace(Some(watermark_ms)));
    compute()
}

/// Returns whether the expression must be evaluated within [`at_watermark`]. Moving such an expression to another
/// operator would change its value.
pub fn reads_watermark(expr: &Expr) -> bool {
    let is_call = |part: &Expr| Ok(matches!(part, Expr::ScalarFunction(call) if call.func.name() == NAME));
    expr.exists(is_call).unwrap_or(true)
}

fn in_ms(types: &[DataType]) -> Option<DataType> {
    let DataType::Timestamp(_, zone) = types.first()? else { return None };
    Some(DataType::Timestamp(TimeUnit::Millisecond, zone.clone()))
}

fn current_watermark(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let (Some(watermark_ms), DataType::Timestamp(_, zone)) = (WATERMARK_MS.get(), arguments.result) else {
        return exec_err!("CURRENT_WATERMARK has no value here");
    };
    let watermark_ms = (watermark_ms != i64::MIN).then_some(watermark_ms);
    Ok(ColumnarValue::Scalar(ScalarValue::TimestampMillisecond(watermark_ms, zone.clone())))
}
