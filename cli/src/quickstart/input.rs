//! The quickstart's input and script: the built-in ones, or the user's.

use std::path::Path;

use weir_types::Result;

use crate::args::QuickstartArgs;
use crate::commands::run::read_script;
use crate::commands::stream::lines::read_lines;
use crate::quickstart::builtin;

/// The stream that the script reads.
pub(crate) const INPUT_STREAM: &str = "quickstart/input";

/// A script and its input data.
#[derive(Debug)]
pub(crate) struct Input {
    /// The script.
    pub script: String,
    /// JSON lines, in the order in which they are appended.
    pub lines: Vec<String>,
    /// The field by which records are partitioned.
    pub key: Option<String>,
    /// Whether the user supplied the script. Its result is then checked with DataFusion instead of the built-in
    /// reference implementation.
    pub own_script: bool,
}

impl Input {
    /// Generates or reads the input.
    ///
    /// # Errors
    /// `NOT_FOUND`, `IO` for files that cannot be read.
    pub(crate) fn open(args: &QuickstartArgs) -> Result<Self> {
        match (&args.input, &args.script) {
            (Some(input), Some(script)) => Self::of_user(input, script, args.key.clone()),
            _ => Ok(Self {
                script: builtin::SCRIPT.to_owned(),
                lines: (0..args.events).map(builtin::line).collect(),
                key: Some(builtin::KEY.to_owned()),
                own_script: false,
            }),
        }
    }

    fn of_user(input: &Path, script: &Path, key: Option<String>) -> Result<Self> {
        let text = read_script(script)?;
        Ok(Self { script: text, lines: read_lines(input)?, key, own_script: true })
    }
}
