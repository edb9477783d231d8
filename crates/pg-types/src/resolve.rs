//! Chooses overloads and common types by the rules in the chapter "Type Conversion" of PostgreSQL's manual.

use std::sync::Arc;

use crate::{Error, Function, Result, Type};

/// The overload for a call.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolution {
    /// The overload.
    pub function: Arc<Function>,
    /// The type to which each argument must be cast, followed by the types of the parameters that take their defaults.
    pub argument_types: Vec<Type>,
    /// The type of the result, or of each row.
    pub result_type: Type,
}

/// Chooses among the `overloads` of a function or an operator, for positional arguments.
///
/// # Errors
/// `UNDEFINED_FUNCTION` if none matches, and `AMBIGUOUS_FUNCTION` if none is the best.
pub fn overload(_name: &str, _overloads: &[Arc<Function>], _arguments: &[Type]) -> Result<Resolution> { Err(Error::unsupported("this")) }

/// Returns the type to which the operands of a `construct` such as `CASE` or `UNION` are cast.
pub fn common_type(_construct: &str, _operands: &[Type]) -> Result<Type> { Err(Error::unsupported("this")) }
