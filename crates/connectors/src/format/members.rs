//! The column builders of a row, and the matching of JSON object members to them.

use std::collections::{HashMap, HashSet};

use arrow::array::ArrayRef;
use arrow_schema::{ArrowError, Fields};

use super::json_text::{Cursor, Expected};
use super::{Column, DecodeError};

/// The maximum column count for a linear search by name. Wider rows use a hash map.
const SEARCHED_MAX: usize = 16;

/// The limits on the number and length of cached member prefixes.
const MEMBERS_MAX: usize = 1024;
const MEMBER_BYTES_MAX: usize = 128;

/// The columns of a row.
pub(super) struct Columns {
    pub(super) all: Vec<Column>,
    /// All names that the table declares for this row, if other members are rejected.
    pub(super) declared: Option<HashSet<String>>,
    /// The index of each column by name. Empty if a linear search is used.
    places: HashMap<String, usize>,
    /// The prefix of each member of the previous object, from the end of the preceding value through the colon. The
    /// next object usually has the same layout, so its names can be compared instead of parsed.
    pub(super) members: Vec<(Expected, Member)>,
    /// Whether the columns lack the values of trailing NULL rows, which are cheaper to append in bulk.
    pub(super) has_gaps: bool,
}

/// The destination of an object member's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Member {
    /// The column with this index.
    Column(usize),
    /// No column, so the value is skipped.
    Unknown,
}

impl Columns {
    pub(super) fn new(fields: &Fields) -> Self {
        let places = fields.iter().enumerate().map(|(place, field)| (field.name().clone(), place));
        let places = if fields.len() > SEARCHED_MAX { places.collect() } else { HashMap::new() };
        Self {
            all: fields.iter().map(Column::new).collect(),
            declared: None,
            places,
            members: Vec::new(),
            has_gaps: false,
        }
    }

    /// Gives the fields of a ROW their values for the NULL rows that precede row `rows`.
    #[inline(always)]
    pub(super) fn pad(&mut self, rows: usize) {
        if self.has_gaps {
            self.has_gaps = false;
            self.all.iter_mut().for_each(|column| column.pad(rows));
        }
    }

    /// Reads the name of the member at index `before`. Returns `None` after the last member, and consumes the closing brace.
    ///
    /// # Errors
    /// If neither a member nor the end of the object comes next.
    #[inline(always)]
    pub(super) fn member(
        &mut self,
        before: usize,
        cursor: &mut Cursor<'_>,
        unescaped: &mut String,
    ) -> Result<Option<Member>, DecodeError> {
        if let Some((written, member)) = self.members.get(before)
            && cursor.pass_text(written)
        {
            return Ok(Some(*member));
        }
        let start = *cursor;
        if cursor.peek() == Some(b'}') {
            cursor.pass();
            return Ok(None);
        }
        self.other_member(before, start, cursor, unescaped)
    }

    /// Parses a member name that does not match the cache, and caches its prefix from `start`.
    fn other_member<'a>(
        &mut self,
        before: usize,
        start: Cursor<'a>,
        cursor: &mut Cursor<'a>,
        unescaped: &mut String,
    ) -> Result<Option<Member>, DecodeError> {
        let Some(name) = cursor.name(unescaped)? else { return Ok(None) };
        let member = self.place(name).map_or(Member::Unknown, Member::Column);
        if member == Member::Unknown && self.declared.as_ref().is_some_and(|declared| !declared.contains(name)) {
            let hint = "If the schema was inferred, its sample had no such field. Set 'fields.COLUMN.type' to add or retype a \
                        column, or 'json.strict' = 'false' to ignore unknown fields.";
            return Err(DecodeError::of(format!("the table does not declare the field '{name:.100}'")).with_hint(hint));
        }
        let written = cursor.since(start);
        // A prefix is cached only at its own index, because the first member has no leading comma and the others must
        // have one.
        if written.len() > MEMBER_BYTES_MAX || before >= MEMBERS_MAX {
            self.members.truncate(before);
        } else if before <= self.members.len() {
            if before == self.members.len() {
                self.members.push((Expected::default(), member));
            }
            self.members[before].0.set(written);
            self.members[before].1 = member;
        }
        Ok(Some(member))
    }

    /// Returns the index of the column with this name.
    pub(super) fn place(&self, name: &str) -> Option<usize> {
        let is = |column: &Column| column.name() == name;
        if self.places.is_empty() { self.all.iter().position(is) } else { self.places.get(name).copied() }
    }

    pub(super) fn truncate(&mut self, rows: usize) {
        self.all.iter_mut().for_each(|column| column.truncate(rows));
    }

    pub(super) fn finish(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        self.all.iter_mut().map(Column::finish).collect()
    }
}
