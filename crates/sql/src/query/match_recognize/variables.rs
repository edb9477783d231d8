//! Binds PATTERN and AFTER MATCH SKIP: the variables, their quantifiers, and where matching resumes.

use sqlparser::ast::{AfterMatchSkip, Ident, MatchRecognizePattern, MatchRecognizeSymbol, RepetitionQuantifier};
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::SkipTo;

use crate::error::{invalid, start, unsupported};
use crate::relations::pattern::Variable;

/// Returns the variables of a pattern in order, without their conditions.
pub(super) fn of_pattern(pattern: &MatchRecognizePattern, at: Location) -> Result<Vec<Variable>> {
    let mut found = Vec::new();
    add(pattern, at, &mut found)?;
    for (index, (name, _)) in found.iter().enumerate() {
        if found[..index].iter().any(|(other, _)| other.value == name.value) {
            let what = format!("using variable {} twice in a pattern", name.value);
            return Err(unsupported(
                start(name.span, at),
                what,
                "Rename the second occurrence and give it the same DEFINE condition.",
            ));
        }
    }
    // Skip trailing optional variables, because they cannot terminate a greedy one.
    let last = found.iter().rposition(|(_, variable)| variable.rows_min > 0 || variable.greedy);
    if let Some((name, _)) = last.map(|last| &found[last]).filter(|(_, last)| last.greedy) {
        let what = format!("a pattern that may end with the greedy variable {}", name.value);
        let hint = format!(
            "The end of the match is not known until the next row arrives. Add a terminating variable: PATTERN \
             (… {0} END_ROW) with DEFINE END_ROW AS NOT (…); or make {0} reluctant: {0}+?.",
            name.value
        );
        return Err(unsupported(start(name.span, at), what, hint));
    }
    if found.iter().all(|(_, variable)| variable.rows_min == 0) {
        return Err(unsupported(
            at,
            "a pattern that can produce an empty match",
            "Require at least one row: write A+ instead of A*, or B instead of B?.",
        ));
    }
    Ok(found.into_iter().map(|(_, variable)| variable).collect())
}

fn add(pattern: &MatchRecognizePattern, at: Location, found: &mut Vec<(Ident, Variable)>) -> Result<()> {
    use MatchRecognizePattern::{Alternation, Concat, Exclude, Group, Permute, Repetition, Symbol};
    match pattern {
        Symbol(symbol) => found.push(single(symbol, at, (1, Some(1)), false)?),
        Concat(parts) => parts.iter().try_for_each(|part| add(part, at, found))?,
        Group(inner) => add(inner, at, found)?,
        Repetition(of, quantifier) => {
            // `A+?` is parsed as the quantifier `?` applied to `A+`.
            let (of, quantifier, reluctant) = match (of.as_ref(), quantifier) {
                (Repetition(of, quantifier), RepetitionQuantifier::AtMostOne) => (of, quantifier, true),
                _ => (of, quantifier, false),
            };
            let mut of = of.as_ref();
            while let Group(inner) = of {
                of = inner;
            }
            let Symbol(symbol) = of else {
                let hint = "Flink does not support it either. Give each variable its own quantifier.";
                return Err(unsupported(at, format!("a quantifier on several variables, as in {pattern},"), hint));
            };
            let (min, max) = rows(quantifier);
            if max.is_some_and(|max| max == 0 || max < min) {
                return Err(invalid(at, format!("{pattern} cannot match any rows")));
            }
            if reluctant && (min, max) == (0, Some(1)) {
                return Err(unsupported(at, format!("the reluctant quantifier of {pattern}"), format!("Write {of}?.")));
            }
            // A fixed count cannot take rows from later variables, so it is not greedy. As in Flink, neither is `A?`.
            let greedy = !reluctant && max != Some(min) && (min, max) != (0, Some(1));
            found.push(single(symbol, at, (min, max), greedy)?);
        }
        Alternation(_) => {
            let hint = "Flink does not support it either. Combine one query per alternative with UNION ALL, or use OR \
                 in a condition.";
            return Err(unsupported(at, "| in a pattern", hint));
        }
        Permute(_) => {
            return Err(unsupported(at, "PERMUTE", "Flink does not support it either. Write a query for each order."));
        }
        Exclude(_) => {
            return Err(unsupported(at, "{- -} in a pattern", "Remove the braces: each match produces one row."));
        }
    }
    Ok(())
}

fn rows(quantifier: &RepetitionQuantifier) -> (u32, Option<u32>) {
    match *quantifier {
        RepetitionQuantifier::ZeroOrMore => (0, None),
        RepetitionQuantifier::OneOrMore => (1, None),
        RepetitionQuantifier::AtMostOne => (0, Some(1)),
        RepetitionQuantifier::Exactly(rows) => (rows, Some(rows)),
        RepetitionQuantifier::AtLeast(rows) => (rows, None),
        RepetitionQuantifier::AtMost(rows) => (0, Some(rows)),
        RepetitionQuantifier::Range(min, max) => (min, Some(max)),
    }
}

fn single(
    symbol: &MatchRecognizeSymbol,
    at: Location,
    (rows_min, rows_max): (u32, Option<u32>),
    greedy: bool,
) -> Result<(Ident, Variable)> {
    let MatchRecognizeSymbol::Named(name) = symbol else {
        let hint = "Anchors have no meaning on an unbounded stream. Remove the anchor.";
        return Err(unsupported(at, format!("{symbol} in a pattern"), hint));
    };
    let variable = Variable { name: name.value.clone(), rows_min, rows_max, greedy, row: None, condition: None };
    Ok((name.clone(), variable))
}

/// Binds AFTER MATCH SKIP, which determines where matching resumes after a match.
pub(super) fn skipped(skip: Option<&AfterMatchSkip>, variables: &[Variable], at: Location) -> Result<SkipTo> {
    let (name, last) = match skip {
        Some(AfterMatchSkip::PastLastRow) => return Ok(SkipTo::PastLastRow),
        // The default differs from the SQL standard, which is SKIP PAST LAST ROW.
        None | Some(AfterMatchSkip::ToNextRow) => return Ok(SkipTo::NextRow),
        Some(AfterMatchSkip::ToFirst(name)) => (name, false),
        Some(AfterMatchSkip::ToLast(name)) => (name, true),
    };
    let place = start(name.span, at);
    let Some(index) = variables.iter().position(|variable| variable.name == name.value) else {
        return Err(invalid(place, format!("variable {} is not in the PATTERN", name.value)));
    };
    let variable = &variables[index];
    if index == 0 && variable.rows_min > 0 && (!last || variable.rows_max == Some(1)) {
        return Err(invalid(
            place,
            format!("matches begin with {}: skipping to it would cause an infinite loop", name.value),
        )
        .with_hint("Write AFTER MATCH SKIP TO NEXT ROW."));
    }
    Ok(if last { SkipTo::Last(index) } else { SkipTo::First(index) })
}
