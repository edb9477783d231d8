//! The error of a malformed record.

/// An error in a record. It is boxed, so that the result of decoding a value fits into registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodeError(pub Box<Findings>);

/// The contents of a [`DecodeError`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The dot-separated path of the affected column.
    pub column: String,
    /// The description of the error.
    pub reason: String,
    /// A suggested fix, if one is known.
    pub hint: Option<String>,
    /// The byte offset of the error within a long record.
    pub from: usize,
    /// The record is well formed, but the table cannot read it correctly. `ignore-parse-errors` does not skip such a record.
    pub is_of_table: bool,
}

impl DecodeError {
    /// Creates an error with a reason.
    #[cold]
    pub fn of(reason: impl Into<String>) -> Self {
        Self(Box::new(Findings { reason: reason.into(), ..Findings::default() }))
    }

    /// Prepends `column` to the error's column path.
    #[must_use]
    pub fn within(mut self, column: &str) -> Self {
        let inner = &self.0.column;
        self.0.column = if inner.is_empty() { column.to_owned() } else { format!("{column}.{inner}") };
        self
    }

    /// Attributes the error to `column`, unless it already names a column.
    #[must_use]
    pub fn of_column(self, column: &str) -> Self {
        if self.0.column.is_empty() { self.within(column) } else { self }
    }

    /// Marks the error as one that `ignore-parse-errors` does not cover.
    #[must_use]
    pub fn of_table(mut self) -> Self {
        self.0.is_of_table = true;
        self
    }

    /// Sets the error's byte offset.
    #[must_use]
    pub fn at(mut self, from: usize) -> Self {
        self.0.from = from;
        self
    }

    /// Sets the suggested fix.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.0.column.is_empty() {
            write!(f, "column {}: ", self.0.column)?;
        }
        f.write_str(&self.0.reason)
    }
}
