//! Parses the documents of a column once for all the paths that a query applies to it.
//!
//! Each call is evaluated separately, so a thread keeps the indexes of the columns that it has seen last. The parser accepts
//! only common documents, and leaves the others, whether they are valid or not, to the general evaluation.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use arrow::array::{Array, ArrayRef, AsArray};

use crate::scan;

/// The number of columns whose indexes a thread keeps.
const COLUMNS_MAX: usize = 4;
/// The number of values after which no further document of a column is indexed.
const NODES_MAX: usize = 1 << 19;
const DEPTH_MAX: u8 = 32;

/// The weak reference does not keep a column's data, but it prevents another column from taking its address.
type IndexedColumn = (Weak<dyn Array>, Rc<DocumentIndex>);

thread_local! {
    static RECENT: RefCell<VecDeque<IndexedColumn>> = const { RefCell::new(VecDeque::new()) };
}

/// The values of the documents of one column, in document order.
pub(super) struct DocumentIndex {
    nodes: Vec<Node>,
    /// The node of each row's document, if it is indexed.
    roots: Vec<Option<u32>>,
}

/// One value. Its offsets are relative to its document.
#[derive(Clone, Copy)]
struct Node {
    /// The member's name without its quotes. Empty for other values.
    name: [u32; 2],
    value: [u32; 2],
    /// The node that follows the value and all that it contains.
    next: u32,
}

/// A value of an indexed document.
#[derive(Clone, Copy)]
pub(super) struct IndexedValue<'i, 'd> {
    nodes: &'i [Node],
    document: &'d str,
    node: usize,
}

impl DocumentIndex {
    /// Returns the index of a column of strings.
    pub(super) fn of(column: &ArrayRef) -> Rc<Self> {
        RECENT.with_borrow_mut(|recent| {
            recent.retain(|(known, _)| known.strong_count() > 0);
            if let Some((_, index)) =
                recent.iter().find(|(known, _)| std::ptr::addr_eq(known.as_ptr(), Arc::as_ptr(column)))
            {
                return Rc::clone(index);
            }
            let index = Rc::new(Self::new(column));
            recent.truncate(COLUMNS_MAX - 1);
            recent.push_front((Arc::downgrade(column), Rc::clone(&index)));
            index
        })
    }

    fn new(column: &ArrayRef) -> Self {
        let mut nodes = Vec::new();
        let root = |document: Option<&str>| {
            let text = document?.as_bytes();
            // Strings must not contain control characters, and documents rarely have them elsewhere.
            if text.iter().fold(false, |found, byte| found | (*byte < b' ')) {
                return None;
            }
            let root = nodes.len();
            let mut parser = Parser { text, at: 0, nodes: &mut nodes };
            let is_valid = parser.value([0; 2], DEPTH_MAX).is_some() && parser.peek().is_none();
            nodes.truncate(if is_valid { nodes.len() } else { root });
            is_valid.then_some(root as u32)
        };
        let roots = column.as_string::<i32>().iter().map(root).collect();
        Self { nodes, roots }
    }

    /// Returns the document of a row, whose text is `document`, if it is indexed.
    pub(super) fn root<'d>(&self, row: usize, document: &'d str) -> Option<IndexedValue<'_, 'd>> {
        Some(IndexedValue { nodes: &self.nodes, document, node: (*self.roots.get(row)?)? as usize })
    }
}

impl<'d> IndexedValue<'_, 'd> {
    /// Returns the value as raw JSON.
    pub(super) fn raw(self) -> &'d str {
        let [start, end] = self.nodes[self.node].value;
        &self.document[start as usize..end as usize]
    }

    /// Returns the values in this one, if it begins with `bracket`.
    fn children(self, bracket: char) -> impl Iterator<Item = Self> {
        let end = if self.raw().starts_with(bracket) { self.nodes[self.node].next as usize } else { 0 };
        let within = move |node: usize| (node < end).then_some(Self { node, ..self });
        std::iter::successors(within(self.node + 1), move |child| within(self.nodes[child.node].next as usize))
    }

    /// Returns the last member with this name.
    pub(super) fn member(self, name: &str) -> Option<Self> {
        let is_named = |child: &Self| {
            let [start, end] = self.nodes[child.node].name;
            self.document.as_bytes()[start as usize..end as usize] == *name.as_bytes()
        };
        self.children('{').filter(is_named).last()
    }

    pub(super) fn element(self, index: usize) -> Option<Self> {
        self.children('[').nth(index)
    }
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    nodes: &'a mut Vec<Node>,
}

impl Parser<'_> {
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        while *self.text.get(self.at)? == b' ' {
            self.at += 1;
        }
        Some(self.text[self.at])
    }

    #[inline(always)]
    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn value(&mut self, name: [u32; 2], depth: u8) -> Option<()> {
        let first = self.peek()?;
        let node = Some(self.nodes.len()).filter(|node| *node < NODES_MAX)?;
        self.nodes.push(Node { name, value: [self.at as u32; 2], next: 0 });
        match first {
            b'"' => self.string()?,
            b'{' => self.items(b'}', depth.checked_sub(1)?)?,
            b'[' => self.items(b']', depth.checked_sub(1)?)?,
            b't' | b'f' | b'n' => {
                self.at += ["true", "false", "null"]
                    .iter()
                    .find(|word| self.text[self.at..].starts_with(word.as_bytes()))?
                    .len();
            }
            _ => self.number()?,
        }
        self.nodes[node].value[1] = self.at as u32;
        self.nodes[node].next = self.nodes.len() as u32;
        Some(())
    }

    fn items(&mut self, closing: u8, depth: u8) -> Option<()> {
        self.at += 1;
        if self.skip(closing) {
            return Some(());
        }
        loop {
            let name = if closing == b'}' { self.name()? } else { [0; 2] };
            self.value(name, depth)?;
            if !self.skip(b',') {
                return self.skip(closing).then_some(());
            }
        }
    }

    /// Reads a name without escapes, and its colon.
    #[inline(always)]
    fn name(&mut self) -> Option<[u32; 2]> {
        let start = self.skip(b'"').then_some(self.at)?;
        let end = scan::find(self.text, start, *b"\"\\")?;
        self.at = end + 1;
        (self.text[end] == b'"' && self.skip(b':')).then_some([start as u32, end as u32])
    }

    #[inline(always)]
    fn string(&mut self) -> Option<()> {
        self.at += 1;
        loop {
            let special = scan::find(self.text, self.at, *b"\"\\")?;
            self.at = match &self.text[special..] {
                [b'"', ..] => {
                    self.at = special + 1;
                    return Some(());
                }
                [_, b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => special + 2,
                [_, b'u', digits @ ..] if digits.first_chunk::<4>()?.iter().all(u8::is_ascii_hexdigit) => special + 6,
                _ => return None,
            };
        }
    }

    fn number(&mut self) -> Option<()> {
        self.at += usize::from(self.text[self.at] == b'-');
        let has_leading_zero = self.text.get(self.at) == Some(&b'0');
        self.digits().filter(|digits| *digits == 1 || !has_leading_zero)?;
        if self.text.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.text.get(self.at) {
            self.at += 1 + usize::from(matches!(self.text.get(self.at + 1), Some(b'+' | b'-')));
            self.digits()?;
        }
        Some(())
    }

    /// Skips one or more digits, and returns their number.
    fn digits(&mut self) -> Option<usize> {
        let digits = self.text[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += digits;
        (digits > 0).then_some(digits)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::StringArray;
    use proptest::prelude::*;

    use super::super::path::Path;
    use super::*;

    /// Generates documents, some of which are invalid.
    fn document() -> impl Strategy<Value = String> {
        let scalar =
            r#"-?(0|01|17)(\.|\.5)?(e|E-2)?|true|null|nul|"(é|\\n|\\u00e9|\\u0|\\"|\\x|\t)?""#.prop_map(String::from);
        scalar.prop_recursive(3, 24, 3, |value| {
            let member = (r#" ?"(a|b|\\u0061)" ?: ?"#, value.clone()).prop_map(|(name, value)| name + &value);
            prop_oneof![
                (prop::collection::vec(value, 0..3), " ?| ?| ?|,")
                    .prop_map(|(items, end)| format!("[{}{end}]", items.join(" , "))),
                prop::collection::vec(member, 0..3).prop_map(|members| format!("{{{}}}", members.join(","))),
            ]
        })
    }

    proptest! {
        #[test]
        fn an_indexed_document_gives_the_results_of_the_general_evaluation(documents in prop::collection::vec(document(), 1..20)) {
            let column: ArrayRef = Arc::new(StringArray::from(documents.clone()));
            let index = DocumentIndex::of(&column);
            prop_assert!(Rc::ptr_eq(&index, &DocumentIndex::of(&column)));
            for (row, document) in documents.iter().enumerate() {
                let Some(root) = index.root(row, document) else { continue };
                for path in ["$", "$.a", "$.b.a", "$[0]", "$[1].a", "$.a[1]", "$[0][0]"].map(|path| Path::parse(path).unwrap()) {
                    prop_assert!(path.is_simple());
                    prop_assert_eq!(path.find_indexed(root), path.find(document));
                }
            }
        }
    }
}
