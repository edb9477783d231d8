//! Tests of the verdict for each kind of change.
