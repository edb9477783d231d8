//! Parses `START_MODE`, which selects the input with which a new materialized table begins.

use std::time::{SystemTime, UNIX_EPOCH};

use sqlparser::ast::Expr;
use sqlparser::tokenizer::{Location, Token};
use weir_types::Result;

use super::interval::interval_ms;
use super::reader::Reader;

/// The clause of a table that has none.
pub(crate) const FROM_BEGINNING: &str = "FROM_BEGINNING";

/// The point in the input at which a table begins, unless that is the beginning.
#[derive(Debug)]
pub(crate) enum StartPoint {
    /// After the records that exist when its sources are created.
    Now,
    /// At a time in milliseconds since the epoch.
    Millis(u64),
    /// At the time that a constant expression gives.
    Time(Box<Expr>),
}

/// The clause as a definition stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StartMode {
    /// The mode without `RESUME_OR_`. A time that is relative to the statement is replaced by its value.
    pub(crate) text: String,
    /// Whether the clause also applies to an existing table, whose start must then be the same.
    pub(crate) is_binding: bool,
}

impl Reader<'_> {
    /// Parses `= MODE` after `START_MODE`.
    pub(super) fn start_mode(&mut self) -> Result<(StartMode, Option<(StartPoint, Location)>)> {
        self.expect(&Token::Eq)?;
        let at = self.here();
        let modes = [FROM_BEGINNING, "FROM_NOW", "FROM_TIMESTAMP"].into_iter();
        let mut modes = modes.flat_map(|mode| [(mode, false), (mode, true)]);
        let found =
            modes.find(|(mode, resumes)| self.word(&format!("{}{mode}", if *resumes { "RESUME_OR_" } else { "" })));
        let Some((mode, resumes)) = found else {
            return self.expected("FROM_BEGINNING, FROM_NOW or FROM_TIMESTAMP, optionally with the prefix RESUME_OR_");
        };
        let stored = |text: String| StartMode { text, is_binding: !resumes };
        if mode == FROM_BEGINNING {
            return Ok((stored(mode.to_owned()), None));
        }
        if mode == "FROM_NOW" && self.parser.peek_token_ref().token != Token::LParen {
            return Ok((stored(mode.to_owned()), Some((StartPoint::Now, at))));
        }
        self.expect(&Token::LParen)?;
        let argument_start = self.here();
        let argument = self.expr()?;
        let written = self.written_since(argument_start);
        self.expect(&Token::RParen)?;
        if mode == "FROM_TIMESTAMP" {
            return Ok((stored(format!("{mode}({written})")), Some((StartPoint::Time(Box::new(argument)), at))));
        }
        // A group's definitions are planned again at every edit, and must then give the same time.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let time_ms = now_ms.saturating_add_signed(interval_ms(&argument, at)?.saturating_neg());
        let text = format!("FROM_TIMESTAMP(TO_TIMESTAMP_LTZ({time_ms}, 3))");
        Ok((StartMode { text, is_binding: false }, Some((StartPoint::Millis(time_ms), at))))
    }
}
