//! CSV input that has two common meanings. An option chooses between them. If the table does not set the option, the input
//! has its default meaning, and the source warns once.

use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use super::CsvOptions;

/// A kind of ambiguous input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ambiguity {
    /// `,,,` is a row of NULLs, or an empty row of a spreadsheet.
    EmptyRow,
    /// In `1, Ann` the space is part of the string, or padding.
    LeadingSpace,
    /// `{a,b}` is an array of one string, or PostgreSQL's array of two.
    Braces,
    /// `"NULL"` is the null literal, or a value with the same characters.
    QuotedNull,
    /// In a two-column table, `a,b,` has a trailing delimiter, or an unquoted delimiter in a value and an empty last
    /// column.
    TrailingDelimiter,
    /// In a tab-separated file whose sample had no quotes, `"a"` is a quoted field, or a value with quotes.
    QuoteBetweenTabs,
}

impl Ambiguity {
    const ALL: [Self; 6] = [
        Self::EmptyRow,
        Self::LeadingSpace,
        Self::Braces,
        Self::QuotedNull,
        Self::TrailingDelimiter,
        Self::QuoteBetweenTabs,
    ];

    /// Returns the option that selects the meaning.
    pub(super) fn option(self) -> &'static str {
        match self {
            Self::EmptyRow => "csv.ignore-empty-rows",
            Self::LeadingSpace => "csv.trim-spaces",
            Self::Braces => "csv.postgresql-arrays",
            Self::QuotedNull => "csv.allow-quoted-nulls",
            Self::TrailingDelimiter => "csv.allow-trailing-comma",
            Self::QuoteBetweenTabs => "csv.disable-quote-character",
        }
    }

    /// Returns the option's value, or its default.
    pub(super) fn is_enabled(self, spec: &ConnectorSpec) -> Result<bool> {
        let default = match self {
            Self::EmptyRow | Self::LeadingSpace | Self::Braces | Self::QuoteBetweenTabs => false,
            // Writers whose NULL is an empty field, such as PostgreSQL, write the empty string as `""`.
            Self::QuotedNull => spec.text("csv.null-literal") != Some(""),
            Self::TrailingDelimiter => true,
        };
        spec.boolean(self.option(), default)
    }

    fn warning(self) -> &'static str {
        match self {
            Self::EmptyRow => {
                "a CSV record has only empty fields and is read as a row; set 'csv.ignore-empty-rows' to 'true' to skip the \
                 empty rows of a spreadsheet, or to 'false' to keep them without this warning"
            }
            Self::LeadingSpace => {
                "a CSV field begins with a space, which is read as part of the string; set 'csv.trim-spaces' to 'true' to \
                 remove spaces around fields, or to 'false' to keep them without this warning"
            }
            Self::Braces => {
                "a CSV field of an ARRAY column is in braces, which are read as part of its strings; set \
                 'csv.postgresql-arrays' to 'true' to read it as PostgreSQL writes arrays, or to 'false' to keep the braces \
                 without this warning"
            }
            Self::QuotedNull => {
                "a quoted or escaped CSV field equals the null literal, and is read as NULL unless the literal is empty; set \
                 'csv.allow-quoted-nulls' to 'true' to read such fields as NULL, or to 'false' to read them as values"
            }
            Self::TrailingDelimiter => {
                "a CSV record has one field too many, which is empty and is ignored; if a value contains the delimiter, the \
                 columns after it are shifted; set 'csv.allow-trailing-comma' to 'false' to reject such records, or to 'true' \
                 to accept them without this warning"
            }
            Self::QuoteBetweenTabs => {
                "a tab-separated field begins with a quote, which is read as enclosing the value; set \
                 'csv.disable-quote-character' to 'true' to keep quotes as they are, or to 'false' to remove them without \
                 this warning"
            }
        }
    }
}

/// The warnings that a decoder may still raise.
pub(super) struct PendingWarnings([bool; Ambiguity::ALL.len()]);

impl PendingWarnings {
    pub(super) fn new(spec: &ConnectorSpec, options: &CsvOptions) -> Self {
        let has_guessed_quotes =
            options.is_strict && options.marks.delimiter == b'\t' && spec.text("csv.quote-character").is_none();
        let applies = |ambiguity| ambiguity != Ambiguity::QuoteBetweenTabs || has_guessed_quotes;
        Self(Ambiguity::ALL.map(|ambiguity| applies(ambiguity) && spec.text(ambiguity.option()).is_none()))
    }

    #[inline(always)]
    pub(super) fn contains(&self, ambiguity: Ambiguity) -> bool {
        self.0[ambiguity as usize]
    }

    /// Appends the warning to `warnings`, unless it was raised before or the table sets its option.
    #[cold]
    pub(super) fn raise(&mut self, ambiguity: Ambiguity, warnings: &mut Vec<&'static str>) {
        if std::mem::take(&mut self.0[ambiguity as usize]) {
            warnings.push(ambiguity.warning());
        }
    }
}
