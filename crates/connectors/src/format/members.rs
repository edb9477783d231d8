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
/// The number of consecutive known members that are compared with the input, because they may be optional.
pub(super) const ABSENT_MAX: usize = 8;
/// The distance within which a member is searched among the known ones.
const SEARCHED_MEMBERS: usize = 64;

/// The columns of a row.
pub(super) struct Columns {
    pub(super) all: Vec<Column>,
    /// All names that the table declares for this row, if other members are rejected.
    pub(super) declared: Option<HashSet<String>>,
    /// The index of each column by name. Empty if a linear search is used.
    places: HashMap<String, usize>,
    /// The members of earlier objects in their usual order. The next object usually has most of them, so its names can be
    /// compared instead of parsed.
    pub(super) members: Vec<KnownMember>,
    /// Whether the columns lack the values of trailing NULL rows, which are cheaper to append in bulk.
    pub(super) has_gaps: bool,
}

/// A member that earlier objects had.
pub(super) struct KnownMember {
    /// The text from the end of the preceding value through the colon.
    pub(super) prefix: Expected,
    /// Whether the prefix is valid only for the first member of an object, because it has no comma.
    pub(super) is_first: bool,
    pub(super) member: Member,
}

/// The progress through the members of one object.
#[derive(Clone, Copy, Default)]
pub(super) struct MemberPosition {
    /// The number of members that have been read.
    pub(super) members: usize,
    /// The index of the known member that is expected next.
    pub(super) next: usize,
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

    /// Reads the name of the next member. Returns `None` after the last member, and consumes the closing brace.
    ///
    /// # Errors
    /// If neither a member nor the end of the object comes next.
    #[inline(always)]
    pub(super) fn member(
        &mut self,
        position: &mut MemberPosition,
        cursor: &mut Cursor<'_>,
        unescaped: &mut String,
    ) -> Result<Option<Member>, DecodeError> {
        let start = *cursor;
        if cursor.peek() == Some(b'}') {
            cursor.pass();
            // Objects whose names vary would otherwise fill the cache with names that never return.
            if self.members.len() > 2 * position.members + ABSENT_MAX * ABSENT_MAX {
                self.members.clear();
            }
            return Ok(None);
        }
        cursor.go_to(start);
        let mut candidates = self.members.iter().enumerate().skip(position.next).take(ABSENT_MAX);
        let is_first = position.members == 0;
        position.members += 1;
        if let Some((index, known)) =
            candidates.find(|(_, known)| known.is_first == is_first && cursor.pass_text(&known.prefix))
        {
            position.next = index + 1;
            return Ok(Some(known.member));
        }
        self.other_member(position, cursor, unescaped)
    }

    /// Parses a member name that is not expected here, and caches its prefix for this position.
    fn other_member(
        &mut self,
        position: &mut MemberPosition,
        cursor: &mut Cursor<'_>,
        unescaped: &mut String,
    ) -> Result<Option<Member>, DecodeError> {
        let start = *cursor;
        let Some(name) = cursor.name(unescaped)? else { return Ok(None) };
        let member = self.place(name).map_or(Member::Unknown, Member::Column);
        if member == Member::Unknown && self.declared.as_ref().is_some_and(|declared| !declared.contains(name)) {
            let hint = "If the schema was inferred, its sample had no such field. Set 'fields.COLUMN.type' to add or retype a \
                        column, or 'json.strict' = 'false' to ignore unknown fields.";
            return Err(DecodeError::of(format!("the table does not declare the field '{name:.100}'")).with_hint(hint));
        }
        let written = cursor.since(start);
        let next = position.next.min(self.members.len());
        let nearby = next.saturating_sub(SEARCHED_MEMBERS)..self.members.len().min(next + SEARCHED_MEMBERS);
        match nearby.into_iter().find(|index| self.members[*index].prefix.is(written)) {
            Some(later) if later >= next => position.next = later + 1,
            Some(earlier) => self.members[earlier..next].rotate_left(1),
            None if written.len() <= MEMBER_BYTES_MAX && self.members.len() < MEMBERS_MAX => {
                let mut prefix = Expected::default();
                prefix.set(written);
                self.members.insert(next, KnownMember { prefix, is_first: position.members == 1, member });
                position.next = next + 1;
            }
            None => {}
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
