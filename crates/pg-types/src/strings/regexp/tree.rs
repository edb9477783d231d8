//! The syntax tree of a regular expression.

use std::rc::Rc;

use regex_syntax::hir::{self, Class, ClassUnicode, Hir, Look};

/// Which of the possible matches a part of a pattern takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Preference {
    Longest,
    Shortest,
}

/// A condition on a position.
#[derive(Clone, Copy)]
pub(super) enum Constraint {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    WordBoundary,
    NoWordBoundary,
}

/// The number of times that an atom is repeated.
#[derive(Clone, Copy)]
pub(super) struct Quantifier {
    pub(super) minimum: u32,
    pub(super) maximum: Option<u32>,
    /// The form `{m}` has no preference of its own.
    pub(super) preference: Option<Preference>,
}

/// A part of a pattern.
pub(super) enum Node {
    /// One character of a set.
    Class(Rc<ClassUnicode>),
    Constraint(Constraint),
    Lookaround {
        operand: Box<Node>,
        is_behind: bool,
        is_negated: bool,
    },
    /// A capturing group with its number.
    Group(usize, Box<Node>),
    Repetition(Box<Node>, Quantifier),
    Sequence(Vec<Node>),
    Alternation(Vec<Node>),
}

/// The properties of a part that determine how a match is divided.
#[derive(Clone, Copy, Default)]
pub(super) struct Traits {
    /// The first preference in the part.
    pub(super) preference: Option<Preference>,
    /// Whether the part contains both preferences.
    pub(super) is_mixed: bool,
    pub(super) has_groups: bool,
}

impl Traits {
    fn preferring(preference: Option<Preference>) -> Self {
        Self { preference, ..Self::default() }
    }

    /// Returns the traits of this part followed by another.
    pub(super) fn then(self, next: Self) -> Self {
        let conflicts = self.preference.zip(next.preference).is_some_and(|(first, second)| first != second);
        Self {
            preference: self.preference.or(next.preference),
            is_mixed: self.is_mixed || next.is_mixed || conflicts,
            has_groups: self.has_groups || next.has_groups,
        }
    }
}

impl Node {
    pub(super) fn traits(&self) -> Traits {
        let combine = |first, parts: &[Self]| parts.iter().map(Self::traits).fold(first, Traits::then);
        match self {
            Self::Class(_) | Self::Constraint(_) | Self::Lookaround { .. } => Traits::default(),
            Self::Repetition(_, Quantifier { maximum: Some(0), .. }) => Traits::default(),
            Self::Repetition(operand, quantifier) => Traits::preferring(quantifier.preference).then(operand.traits()),
            Self::Group(_, operand) => Traits { has_groups: true, ..operand.traits() },
            Self::Sequence(parts) => combine(Traits::default(), parts),
            Self::Alternation(branches) => combine(Traits::preferring(Some(Preference::Longest)), branches),
        }
    }

    /// Returns an expression of the `regex` crate that matches the same strings. That crate has no lookaround, and its words
    /// consist of other characters.
    pub(super) fn translate(&self) -> Option<Hir> {
        let translate_all = |parts: &[Self]| parts.iter().map(Self::translate).collect::<Option<Vec<_>>>();
        Some(match self {
            Self::Class(class) => Hir::class(Class::Unicode(ClassUnicode::clone(class))),
            Self::Constraint(Constraint::TextStart) => Hir::look(Look::Start),
            Self::Constraint(Constraint::TextEnd) => Hir::look(Look::End),
            Self::Constraint(Constraint::LineStart) => Hir::look(Look::StartLF),
            Self::Constraint(Constraint::LineEnd) => Hir::look(Look::EndLF),
            Self::Constraint(_) | Self::Lookaround { .. } => return None,
            Self::Group(_, operand) => operand.translate()?,
            Self::Repetition(operand, quantifier) => {
                // Without a group, `(?:a+)?` would be printed as `a+?`.
                let group = Hir::capture(hir::Capture { index: 1, name: None, sub: Box::new(operand.translate()?) });
                let Quantifier { minimum: min, maximum: max, preference } = *quantifier;
                let greedy = preference != Some(Preference::Shortest);
                Hir::repetition(hir::Repetition { min, max, greedy, sub: Box::new(group) })
            }
            Self::Sequence(parts) => Hir::concat(translate_all(parts)?),
            Self::Alternation(branches) => Hir::alternation(translate_all(branches)?),
        })
    }
}
