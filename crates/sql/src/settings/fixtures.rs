//! The setting with which `weir test` names its files.

use std::collections::BTreeMap;

use serde_json::json;

/// The files that stand in for the tables of a script. The keys of the maps are the names of tables.
#[derive(Clone, Debug, Default)]
pub struct Fixtures {
    /// The files that are read. A name that ends with [`Fixtures::CHANGES_SUFFIX`] has change events instead of rows.
    pub inputs: BTreeMap<String, String>,
    /// The paths of the members that the rows of each input have, at any depth.
    pub members: BTreeMap<String, Vec<Vec<String>>>,
    /// The files with expected rows. The job copies them, so that they are formatted like the rows that it writes.
    pub expected: BTreeMap<String, String>,
    /// The directory in which each table gets a directory with one of the suffixes below.
    pub output: String,
}

impl Fixtures {
    /// The job option that has [`Fixtures::to_option`] as its value.
    pub const OPTION: &str = "sql-client.test-fixtures";
    /// The end of the name of an input file in the format `debezium-json`.
    pub const CHANGES_SUFFIX: &str = ".debezium.jsonl";
    /// The suffix of a directory of written rows in the format `json`.
    pub const WRITTEN_ROWS: &str = ".rows";
    /// The suffix of a directory of written changes in the format `debezium-json`.
    pub const WRITTEN_CHANGES: &str = ".changes";
    /// The suffix of a file in the format `json` with the rows that remain after the written changes. `weir test` writes
    /// it after each job.
    pub const FINAL_ROWS: &str = ".final";
    /// The suffix of a directory with the copy of expected rows.
    pub const COPIED_ROWS: &str = ".expected";

    /// Returns the value of [`Fixtures::OPTION`].
    pub fn to_option(&self) -> String {
        json!([self.inputs, self.members, self.expected, self.output]).to_string()
    }

    pub(crate) fn parse(option: &str) -> Option<Self> {
        let (inputs, members, expected, output) = serde_json::from_str(option).ok()?;
        Some(Self { inputs, members, expected, output })
    }
}
