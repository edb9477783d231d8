//! Converts values between types.

use crate::{CastContext, Context, Datum, Error, Modifier, Result, Type};

/// Returns where a cast is applied, or `None` if it does not exist. `unknown` is cast implicitly to every type.
pub fn context(_source: &Type, _target: &Type) -> Option<CastContext> { None }

/// Returns whether a cast leaves every value unchanged.
pub fn is_relabelling(_source: &Type, _target: &Type) -> bool { false }

/// Casts a value, which may be NULL.
pub fn convert(_value: &Datum, _source: &Type, _target: &Type, _context: &Context) -> Result<Datum> { Err(Error::unsupported("this")) }

/// Rounds, truncates or pads a value, which may be NULL, as an explicit cast to a type with a modifier does.
pub fn apply_modifier(_value: &Datum, _data_type: &Type, _modifier: Modifier) -> Result<Datum> { Err(Error::unsupported("this")) }
