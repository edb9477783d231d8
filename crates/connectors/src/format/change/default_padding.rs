//! Tracks whether the old rows of a table can be padded with column defaults.
//!
//! With PostgreSQL's default replica identity, Debezium fills the old row of a delete with the `DEFAULT` of each column. A single such
//! row looks complete. But all of them have the same values outside the key, so two different old rows rule the padding out.

/// The state of the evidence since the reader started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DefaultPadding {
    #[default]
    Unknown,
    /// Every old row has had the values with this fingerprint outside its key.
    Constant(u64),
    RuledOut,
}

impl DefaultPadding {
    pub(super) fn is_possible(self) -> bool {
        self != Self::RuledOut
    }

    /// Records the fingerprint of the values outside the key of an old row.
    pub(super) fn observe(&mut self, fingerprint: u64) {
        *self = match *self {
            Self::Unknown => Self::Constant(fingerprint),
            Self::Constant(earlier) if earlier == fingerprint => return,
            Self::Constant(_) | Self::RuledOut => Self::RuledOut,
        };
    }
}
