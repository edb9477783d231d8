//! Converts between Arrow and values.
