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
const ABSENT_MAX: usize = 8;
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
    prefix: Expected,
    /// Whether the prefix is valid only for the first member of an object, because it has no comma.
    is_first: bool,
    pub(super) member: Member,
}

/// The cursor at a value, and the value's first byte.
type ValueStart<'a> = (Cursor<'a>, u8);

impl KnownMember {
    /// Returns the start of this member's value if the member is at `cursor`.
    #[inline(always)]
    fn value_at<'a>(&self, cursor: Cursor<'a>, is_first: bool) -> Option<ValueStart<'a>> {
        if self.is_first == is_first { cursor.behind(&self.prefix) } else { None }
    }
}

/// Returns the member at `cursor` if it is among the first of those `expected`, with the ones that follow it and its value.
#[inline(always)]
pub(super) fn next_known<'k, 'a>(
    expected: &'k [KnownMember],
    cursor: Cursor<'a>,
    is_first: bool,
) -> Option<(&'k KnownMember, &'k [KnownMember], ValueStart<'a>)> {
    let (known, later) = expected.split_first()?;
    if let Some(value) = known.value_at(cursor, is_first) {
        return Some((known, later, value));
    }
    let (known, later) = without_absent(later, cursor, is_first).split_first()?;
    Some((known, later, known.value_at(cursor, is_first)?))
}

/// Skips the members that an object lacks. Returns none if too many precede the one at `cursor`.
///
/// Inlined, this loop would cost the decoder its registers for all objects, including those that have every member.
#[cold]
#[inline(never)]
fn without_absent<'k>(expected: &'k [KnownMember], cursor: Cursor<'_>, is_first: bool) -> &'k [KnownMember] {
    let absent = expected.iter().take(ABSENT_MAX).position(|known| known.value_at(cursor, is_first).is_some());
    absent.map_or(&[], |absent| &expected[absent..])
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
