//! An interval tree, which orders rows by one value and can also search them by a second value.
//!
//! The tree is a treap. Each node stores the minimum and maximum second value of its subtree, so that a search can skip
//! subtrees that contain no result (Cormen et al., "Introduction to Algorithms", interval trees).

use xxhash_rust::xxh3::xxh3_64;

use super::side::NONE;

/// A non-null value in an order-preserving encoding. Only points of the same type are compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Point {
    Word(i64),
    Bytes(Box<[u8]>),
}

impl Point {
    fn heap_bytes(&self) -> usize {
        match self {
            Point::Word(_) => 0,
            Point::Bytes(bytes) => bytes.len(),
        }
    }
}

/// A boundary between values: just before a point or, with `behind`, just after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cut<'a> {
    First,
    At { point: &'a Point, behind: bool },
    Last,
}

impl Cut<'_> {
    fn is_behind(self, value: &Point) -> bool {
        self > Cut::At { point: value, behind: false }
    }
}

/// The values between two cuts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span<'a> {
    pub(super) from: Cut<'a>,
    pub(super) to: Cut<'a>,
}

impl Span<'_> {
    /// Returns whether the span may overlap the range from `least` to `most`.
    fn meets(self, least: &Point, most: &Point) -> bool {
        !self.from.is_behind(most) && self.to.is_behind(least)
    }
}

#[derive(Debug)]
struct Node {
    start: Point,
    slot: u32,
    left: u32,
    right: u32,
    /// The node with the least end in this subtree. `most` is the node with the greatest end.
    least: u32,
    most: u32,
}

/// An interval tree of row slots, ordered by start.
#[derive(Debug)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    /// The end of each node. Empty if every row's end equals its start.
    ends: Vec<Point>,
    root: u32,
    /// The head of the free list, which is linked through `left`.
    free: u32,
    heap_bytes: usize,
}

impl Default for Tree {
    fn default() -> Self {
        Self { nodes: Vec::new(), ends: Vec::new(), root: NONE, free: NONE, heap_bytes: 0 }
    }
}

impl Tree {
    /// Adds a row and returns its node. `end` must be given for all rows or for none.
    pub(super) fn insert(&mut self, slot: u32, start: Point, end: Option<Point>) -> u32 {
        self.heap_bytes += start.heap_bytes() + end.as_ref().map_or(0, Point::heap_bytes);
        let id = if self.free == NONE { self.nodes.len() as u32 } else { self.free };
        let node = Node { start, slot, left: NONE, right: NONE, least: id, most: id };
        if self.free == NONE {
            self.nodes.push(node);
            self.ends.extend(end);
        } else {
            self.free = std::mem::replace(self.node_mut(id), node).left;
            if let Some(end) = end {
                self.ends[id as usize] = end;
            }
        }
        self.root = self.insert_below(self.root, id, priority(id));
        id
    }

    /// Removes a node.
    pub(super) fn remove(&mut self, id: u32) {
        self.root = self.remove_below(self.root, id);
        let node = &mut self.nodes[id as usize];
        node.left = std::mem::replace(&mut self.free, id);
        for point in std::iter::once(&mut node.start).chain(self.ends.get_mut(id as usize)) {
            self.heap_bytes -= std::mem::replace(point, Point::Word(0)).heap_bytes();
        }
    }

    /// Appends the slots of the rows whose start is in `starts` and whose end is in `ends`, ordered by start, until
    /// `slots` has `limit` elements.
    pub(super) fn search<'a>(&self, mut starts: Span<'a>, ends: Span<'a>, limit: usize, slots: &mut Vec<u32>) {
        if self.ends.is_empty() {
            starts = Span { from: starts.from.max(ends.from), to: starts.to.min(ends.to) };
        }
        if starts.from < starts.to && ends.from < ends.to {
            self.search_below(self.root, &starts, (!self.ends.is_empty()).then_some(&ends), limit, slots);
        }
    }

    /// Returns the memory usage in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.nodes.capacity() * size_of::<Node>() + self.ends.capacity() * size_of::<Point>() + self.heap_bytes
    }

    fn node(&self, id: u32) -> &Node {
        &self.nodes[id as usize]
    }

    fn node_mut(&mut self, id: u32) -> &mut Node {
        &mut self.nodes[id as usize]
    }

    fn end(&self, id: u32) -> &Point {
        &self.ends[id as usize]
    }

    fn is_before(&self, a: u32, b: u32) -> bool {
        (&self.node(a).start, a) < (&self.node(b).start, b)
    }

    fn search_below(
        &self,
        mut id: u32,
        starts: &Span<'_>,
        ends: Option<&Span<'_>>,
        limit: usize,
        slots: &mut Vec<u32>,
    ) {
        while id != NONE && slots.len() < limit {
            let node = self.node(id);
            if ends.is_some_and(|ends| !ends.meets(self.end(node.least), self.end(node.most))) {
                return;
            }
            if !starts.from.is_behind(&node.start) {
                self.search_below(node.left, starts, ends, limit, slots);
                if !starts.to.is_behind(&node.start) || slots.len() >= limit {
                    return;
                }
                if ends.is_none_or(|ends| ends.meets(self.end(id), self.end(id))) {
                    slots.push(node.slot);
                }
            }
            id = node.right;
        }
    }

    /// Sets a node's children, recomputes its least and greatest end, and returns the node.
    fn link(&mut self, id: u32, left: u32, right: u32) -> u32 {
        let mut least = id;
        let mut most = id;
        for child in [left, right] {
            if child == NONE || self.ends.is_empty() {
                continue;
            }
            let child = self.node(child);
            least = if self.end(child.least) < self.end(least) { child.least } else { least };
            most = if self.end(child.most) > self.end(most) { child.most } else { most };
        }
        let node = self.node_mut(id);
        (node.left, node.right, node.least, node.most) = (left, right, least, most);
        id
    }

    fn insert_below(&mut self, root: u32, id: u32, rank: u64) -> u32 {
        if root == NONE || rank > priority(root) {
            let (left, right) = self.split(root, id);
            return self.link(id, left, right);
        }
        let Node { mut left, mut right, .. } = *self.node(root);
        let child = if self.is_before(id, root) { &mut left } else { &mut right };
        *child = self.insert_below(*child, id, rank);
        self.link(root, left, right)
    }

    fn remove_below(&mut self, root: u32, id: u32) -> u32 {
        let Node { mut left, mut right, .. } = *self.node(root);
        if root == id {
            return self.merge(left, right);
        }
        let child = if self.is_before(id, root) { &mut left } else { &mut right };
        *child = self.remove_below(*child, id);
        self.link(root, left, right)
    }

    /// Splits a subtree into the nodes that precede `at` and the rest.
    fn split(&mut self, root: u32, at: u32) -> (u32, u32) {
        if root == NONE {
            return (NONE, NONE);
        }
        let Node { left, right, .. } = *self.node(root);
        if self.is_before(root, at) {
            let (before, behind) = self.split(right, at);
            (self.link(root, left, before), behind)
        } else {
            let (before, behind) = self.split(left, at);
            (before, self.link(root, behind, right))
        }
    }

    /// Merges two subtrees. All nodes of `first` must precede those of `second`.
    fn merge(&mut self, first: u32, second: u32) -> u32 {
        if first == NONE || second == NONE {
            return first.min(second);
        }
        if priority(first) > priority(second) {
            let right = self.merge(self.node(first).right, second);
            self.link(first, self.node(first).left, right)
        } else {
            let left = self.merge(first, self.node(second).left);
            self.link(second, left, self.node(second).right)
        }
    }
}

/// Returns a pseudo-random priority that is independent of the values, so the expected depth of the tree is
/// logarithmic.
fn priority(id: u32) -> u64 {
    xxh3_64(&id.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn depth(tree: &Tree, id: u32) -> usize {
        if id == NONE { 0 } else { 1 + depth(tree, tree.node(id).left).max(depth(tree, tree.node(id).right)) }
    }

    #[test]
    fn sorted_inserts_keep_the_tree_shallow() {
        let mut tree = Tree::default();
        for slot in 0..4096 {
            tree.insert(slot, Point::Word(slot.into()), None);
        }
        assert!(depth(&tree, tree.root) < 40, "{}", depth(&tree, tree.root));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

        #[test]
        fn a_search_matches_a_linear_scan(
            steps in prop::collection::vec((0u8..20, 0u8..20, any::<u8>(), prop::array::uniform4(0u8..42)), 1..200),
            has_ends: bool,
        ) {
            let point = |value: u8| Point::Bytes([value].into());
            let mut tree = Tree::default();
            let mut model = Vec::<(u32, u32, u8, u8)>::new();
            for (slot, (start, end, dice, cuts)) in (0..).zip(steps) {
                if dice < 80 && !model.is_empty() {
                    let (node, ..) = model.swap_remove(usize::from(dice) % model.len());
                    tree.remove(node);
                } else {
                    let node = tree.insert(slot, point(start), has_ends.then(|| point(end)));
                    model.push((node, slot, start, if has_ends { end } else { start }));
                }
                // Cut 2n is before the value n, and cut 2n + 1 is after it.
                let points = cuts.map(|cut| point(cut / 2));
                let cut = |index: usize| Cut::At { point: &points[index], behind: cuts[index] % 2 == 1 };
                let mut found = Vec::new();
                tree.search(Span { from: cut(0), to: cut(1) }, Span { from: cut(2), to: cut(3) }, usize::MAX, &mut found);
                found.sort_unstable();
                let within = |value: u8, first: usize| (cuts[first]..cuts[first + 1]).contains(&(2 * value));
                let expected = model.iter().filter(|(_, _, start, end)| within(*start, 0) && within(*end, 2));
                let mut expected: Vec<u32> = expected.map(|(_, slot, ..)| *slot).collect();
                expected.sort_unstable();
                prop_assert_eq!(found, expected);
                prop_assert_eq!(tree.heap_bytes, model.len() * (1 + usize::from(has_ends)));
            }
        }
    }
}
