//! The operations that change a captured table without logging its rows, and how a CDC source responds to them.

use weir_types::connector::{OptionEffect, OptionKind, OptionSpec};
use weir_types::error::Facts;
use weir_types::graph::{ConnectorSpec, SourceSpec};
use weir_types::{Code, Error, Result};

use crate::cdc::{RESYNC_HINT, out_of_sync};

/// The option that decides whether an unlogged change causes a resync, a warning or an error, or is ignored.
pub const UNLOGGED_CHANGES: &str = "scan.unlogged-changes";

pub(crate) const OPTION: OptionSpec = OptionSpec::optional(
    UNLOGGED_CHANGES,
    OptionKind::Choice(&["auto", "warn", "fail", "ignore"]),
    "the response to an operation that can change rows without logging them",
)
.affects(OptionEffect::Operation);

/// Returns whether Weir copies a table again by itself.
pub fn resyncs_automatically(table: &ConnectorSpec) -> bool {
    table.text(UNLOGGED_CHANGES).is_none_or(|response| response == "auto")
}

/// An operation after which a source's rows may differ from the table's. Snapshots store the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "`description` explains each variant")]
pub enum UnloggedChange {
    PartitionAttached = 0,
    PartitionRewritten = 1,
    ColumnRewritten = 2,
    PublicationAltered = 3,
    Cascade = 4,
    IndirectStatement = 5,
    PartitionRemoved = 6,
    PartitionNotLogged = 7,
    ColumnReplaced = 8,
    ColumnRounded = 9,
    LabelRenamed = 10,
    Unpublished = 11,
    TableReplaced = 12,
    CopySwapped = 13,
}

impl UnloggedChange {
    /// The operations that cannot be told from harmless ones, such as the truncation of a partition from `VACUUM FULL`.
    const AMBIGUOUS: [Self; 7] = [
        Self::PartitionAttached,
        Self::PartitionRewritten,
        Self::ColumnRewritten,
        Self::PublicationAltered,
        Self::Cascade,
        Self::IndirectStatement,
        Self::CopySwapped,
    ];

    fn description(self) -> &'static str {
        match self {
            Self::PartitionAttached => "a table that may have had rows was attached as a partition",
            Self::PartitionRewritten => "a partition was truncated or rebuilt",
            Self::ColumnRewritten => "ALTER TABLE may have replaced the values of a column that the job reads",
            Self::PublicationAltered => "the publication was altered or replaced",
            Self::Cascade => "a row was deleted or given a new key in a table that a cascading foreign key references",
            Self::IndirectStatement => {
                "a change that may involve a view, a trigger or a function was logged as a statement"
            }
            Self::CopySwapped => "an online schema change has replaced the table with a copy",
            Self::PartitionRemoved => "a partition was detached or dropped",
            Self::PartitionNotLogged => "a partition is an unlogged or foreign table",
            Self::ColumnReplaced => "a column that the job reads was dropped, was renamed or has changed its type",
            Self::ColumnRounded => "a column that the job reads was rounded to fewer fractional digits",
            Self::LabelRenamed => "a label of an enum type was renamed",
            Self::TableReplaced => "the table was renamed, and another table has taken its name",
            Self::Unpublished => "the table was temporarily removed from the publication",
        }
    }

    fn bit(self) -> u32 {
        1 << self as u32
    }

    fn to_error(self, source: &SourceSpec) -> Error {
        let verb = if Self::AMBIGUOUS.contains(&self) { "may lack" } else { "lacks" };
        let message = format!("the database's log {verb} changes of table {}: {}", source.table, self.description());
        let hint = match self {
            Self::PartitionNotLogged => "Run ALTER TABLE … SET LOGGED on the partition, or detach it.".to_owned(),
            Self::PartitionRemoved => {
                "To keep the rows, restore the job with 'debezium.skipped.operations' = 't'.".to_owned()
            }
            _ => format!("To accept the results as they are, restore the job with '{UNLOGGED_CHANGES}' = 'ignore'."),
        };
        Error::new(Code::Unsupported, message).with_hint(format!("{RESYNC_HINT} {hint}"))
    }
}

/// The state with which a source detects and remembers unlogged changes. It is part of the source's position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableAudit {
    /// The connector's summary of the table's definition at the last check. It is empty before the first one.
    pub definition: Vec<u32>,
    /// One bit for each kind of change about which the source warns.
    pub(crate) suspected: u32,
}

impl TableAudit {
    /// Records a change, unless the source ignores unlogged changes.
    ///
    /// # Errors
    /// `UNSUPPORTED` if the job must not continue.
    pub fn record(&mut self, source: &SourceSpec, change: UnloggedChange) -> Result<()> {
        match source.connector.text(UNLOGGED_CHANGES).unwrap_or("auto") {
            "ignore" => {}
            "auto" | "warn" if UnloggedChange::AMBIGUOUS.contains(&change) => self.suspected |= change.bit(),
            // The changes of such a partition would be missing after a new copy too.
            _ if change == UnloggedChange::PartitionNotLogged => return Err(change.to_error(source)),
            _ => return Err(out_of_sync(change.to_error(source))),
        }
        Ok(())
    }

    /// Returns the state with which a restored source continues. A source that ignores changes drops its warnings.
    #[must_use]
    pub fn restored(mut self, source: &SourceSpec) -> Self {
        if source.connector.text(UNLOGGED_CHANGES) == Some("ignore") {
            self.suspected = 0;
        }
        self
    }

    /// Returns a warning for each kind of change that has been recorded.
    pub fn warnings(&self, source: &SourceSpec) -> Vec<Error> {
        let recorded = UnloggedChange::AMBIGUOUS.into_iter().filter(|change| self.suspected & change.bit() != 0);
        let is_automatic = resyncs_automatically(&source.connector);
        recorded.map(|change| change.to_error(source).with_facts(Facts::PossiblyOutOfSync { is_automatic })).collect()
    }
}
