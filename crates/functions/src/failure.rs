//! What a failed evaluation says to people: which value, and why; never what a library has to say about itself.

use arrow::error::ArrowError;
use datafusion::error::DataFusionError;

/// The reason for which an expression could not be evaluated.
pub fn reason(error: &DataFusionError) -> String {
    match error.find_root() {
        // Written by the functions of this crate.
        DataFusionError::Execution(text) => text.clone(),
        DataFusionError::ArrowError(error, _) => of_arrow(error),
        _ => DEFECT.to_owned(),
    }
}

/// For what no value of a row can cause.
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
