//! Tracks whether the old rows of a table can be padded with column defaults.
//!
//! With PostgreSQL's default replica identity, Debezium fills the old row of a delete with the `DEFAULT` of each column. A single such
//! row looks complete. But all of them have the same values outside the key, so two different old rows rule the padding out.

/// The evidence about default padding that the reader has collected since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DefaultPadding {
    #[default]
    Unknown,
    /// The non-key values of all old rows so far had this fingerprint.
    Constant(u64),
    RuledOut,
}

impl DefaultPadding {
    pub(super) fn is_possible(self) -> bool {
        self != Self::RuledOut
    }

    /// Records the fingerprint of an old row's non-key values.
    pub(super) fn observe(&mut self, fingerprint: u64) {
        *self = match *self {
            Self::Unknown => Self::Constant(fingerprint),
            Self::Constant(earlier) if earlier == fingerprint => return,
            Self::Constant(_) | Self::RuledOut => Self::RuledOut,
        };
    }
}
