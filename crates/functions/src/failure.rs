//! Turns evaluation errors into user-facing messages that name the value and the cause, without library internals.

use arrow::error::ArrowError;
use datafusion::error::DataFusionError;

/// Returns the reason why an expression could not be evaluated.
pub fn reason(error: &DataFusionError) -> String {
    match error.find_root() {
        // These messages come from the functions of this crate.
        DataFusionError::Execution(text) => text.clone(),
        DataFusionError::ArrowError(error, _) => of_arrow(error),
        _ => DEFECT.to_owned(),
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
