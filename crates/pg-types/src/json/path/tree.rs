//! The syntax tree of a path, and its canonical text.

use std::fmt::{self, Display, Formatter};
use std::rc::Rc;

use crate::Comparison;
use crate::json::Json;
use crate::strings::regexp::Pattern;

/// The level `last` of the accessor `.**`.
pub(super) const LAST_LEVEL: u32 = u32::MAX;

pub(super) struct Path {
    pub(super) is_strict: bool,
    pub(super) expression: Expression,
}

/// An operator between two operands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Or,
    And,
    Compare(Comparison),
    StartsWith,
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
}

pub(super) const COMPARISON_PRECEDENCE: u8 = 2;
pub(super) const SIGN_PRECEDENCE: u8 = 5;

/// The operators, with their symbols and precedences. The first symbol of an operator is canonical.
pub(super) const OPERATORS: [(Operator, &str, u8); 15] = [
    (Operator::Or, "||", 0),
    (Operator::And, "&&", 1),
    (Operator::Compare(Comparison::Equal), "==", COMPARISON_PRECEDENCE),
    (Operator::Compare(Comparison::NotEqual), "!=", COMPARISON_PRECEDENCE),
    (Operator::Compare(Comparison::NotEqual), "<>", COMPARISON_PRECEDENCE),
    (Operator::Compare(Comparison::LessOrEqual), "<=", COMPARISON_PRECEDENCE),
    (Operator::Compare(Comparison::Less), "<", COMPARISON_PRECEDENCE),
    (Operator::Compare(Comparison::GreaterOrEqual), ">=", COMPARISON_PRECEDENCE),
    (Operator::Compare(Comparison::Greater), ">", COMPARISON_PRECEDENCE),
    (Operator::StartsWith, "starts with", COMPARISON_PRECEDENCE),
    (Operator::Add, "+", 3),
    (Operator::Subtract, "-", 3),
    (Operator::Multiply, "*", 4),
    (Operator::Divide, "/", 4),
    (Operator::Modulo, "%", 4),
];

impl Operator {
    /// Returns the symbol and the precedence.
    pub(super) fn syntax(self) -> (&'static str, u8) {
        OPERATORS.iter().find(|entry| entry.0 == self).map_or(("", 0), |entry| (entry.1, entry.2))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Type,
    Size,
    Double,
    Abs,
    Floor,
    Ceiling,
}

impl Method {
    pub(super) const ALL: [Self; 6] = [Self::Type, Self::Size, Self::Double, Self::Abs, Self::Floor, Self::Ceiling];

    pub(super) fn name(self) -> &'static str {
        ["type", "size", "double", "abs", "floor", "ceiling"][self as usize]
    }
}

/// A step from each item of a sequence to further items.
pub(super) enum Accessor {
    Member(String),
    AllMembers,
    /// Subscripts, each of which may have an upper bound.
    Elements(Vec<(Expression, Option<Expression>)>),
    AllElements,
    /// The values from a first to a last level of nesting.
    Descendants(u32, u32),
    Filter(Expression),
    Method(Method),
}

pub(super) enum Expression {
    Root,
    Current,
    Last,
    Variable(String),
    Literal(Json),
    Access(Box<Expression>, Vec<Accessor>),
    Sign { operand: Box<Expression>, is_negative: bool },
    Binary(Box<Expression>, Operator, Box<Expression>),
    Not(Box<Expression>),
    IsUnknown(Box<Expression>),
    Exists(Box<Expression>),
    LikeRegex { operand: Box<Expression>, source: String, flags: String, pattern: Rc<Pattern> },
}

impl Expression {
    pub(super) fn is_predicate(&self) -> bool {
        match self {
            Self::Binary(_, operator, _) => operator.syntax().1 <= COMPARISON_PRECEDENCE,
            _ => matches!(self, Self::Not(_) | Self::IsUnknown(_) | Self::Exists(_) | Self::LikeRegex { .. }),
        }
    }

    /// Returns the text as an operand of an operator with a precedence.
    fn operand(&self, outer_precedence: u8) -> String {
        let needs_parentheses = match self {
            Self::Binary(_, operator, _) => operator.syntax().1 <= outer_precedence,
            Self::Sign { .. } => SIGN_PRECEDENCE <= outer_precedence,
            Self::LikeRegex { .. } => COMPARISON_PRECEDENCE <= outer_precedence,
            _ => false,
        };
        if needs_parentheses { format!("({self})") } else { self.to_string() }
    }
}

fn quoted(text: &str) -> Json {
    Json::String(text.into())
}

impl Display for Path {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", if self.is_strict { "strict " } else { "" }, self.expression.operand(u8::MAX))
    }
}

impl Display for Expression {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => formatter.write_str("$"),
            Self::Current => formatter.write_str("@"),
            Self::Last => formatter.write_str("last"),
            Self::Variable(name) => write!(formatter, "${}", quoted(name)),
            Self::Literal(value) => value.fmt(formatter),
            Self::Access(base, accessors) => {
                if base.is_predicate() || matches!(**base, Self::Literal(Json::Number(_))) {
                    write!(formatter, "({base})")?;
                } else {
                    formatter.write_str(&base.operand(u8::MAX))?;
                }
                accessors.iter().try_for_each(|accessor| accessor.fmt(formatter))
            }
            Self::Sign { operand, is_negative } => {
                write!(formatter, "{}{}", if *is_negative { '-' } else { '+' }, operand.operand(SIGN_PRECEDENCE))
            }
            Self::Binary(left, operator, right) => {
                let (symbol, precedence) = operator.syntax();
                write!(formatter, "{} {symbol} {}", left.operand(precedence), right.operand(precedence))
            }
            Self::Not(operand) => write!(formatter, "!({operand})"),
            Self::IsUnknown(operand) => write!(formatter, "({operand}) is unknown"),
            Self::Exists(operand) => write!(formatter, "exists ({operand})"),
            Self::LikeRegex { operand, source, flags, .. } => {
                write!(formatter, "{} like_regex {}", operand.operand(u8::MAX), quoted(source))?;
                if flags.is_empty() { Ok(()) } else { write!(formatter, " flag \"{flags}\"") }
            }
        }
    }
}

impl Display for Accessor {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let level = |level: &u32| if *level == LAST_LEVEL { "last".to_owned() } else { level.to_string() };
        match self {
            Self::Member(key) => write!(formatter, ".{}", quoted(key)),
            Self::AllMembers => formatter.write_str(".*"),
            Self::Elements(subscripts) => {
                let text = |(first, last): &(Expression, Option<Expression>)| match last {
                    Some(last) => format!("{first} to {last}"),
                    None => first.to_string(),
                };
                write!(formatter, "[{}]", subscripts.iter().map(text).collect::<Vec<_>>().join(","))
            }
            Self::AllElements => formatter.write_str("[*]"),
            Self::Descendants(0, LAST_LEVEL) => formatter.write_str(".**"),
            Self::Descendants(first, last) if first == last => write!(formatter, ".**{{{}}}", level(first)),
            Self::Descendants(first, last) => write!(formatter, ".**{{{} to {}}}", level(first), level(last)),
            Self::Filter(condition) => write!(formatter, "?({condition})"),
            Self::Method(method) => write!(formatter, ".{}()", method.name()),
        }
    }
}
