//! Reads and writes values of any type in the text and binary formats.

use crate::{Context, Datum, Error, Result, Type};

/// Parses the text format of a value.
pub fn input(_text: &str, _data_type: &Type, _context: &Context) -> Result<Datum> { Err(Error::unsupported("this")) }

/// Appends the text format of a value that is not NULL.
pub fn output(_value: &Datum, _data_type: &Type, _context: &Context, _text: &mut String) {}

/// Returns the text format of a value that is not NULL.
pub fn to_text(_value: &Datum, _data_type: &Type, _context: &Context) -> String { String::new() }

/// Parses the binary format of a value.
pub fn receive(_bytes: &[u8], _data_type: &Type) -> Result<Datum> { Err(Error::unsupported("this")) }

/// Appends the binary format of a value that is not NULL.
pub fn send(_value: &Datum, _data_type: &Type, _bytes: &mut Vec<u8>) {}
