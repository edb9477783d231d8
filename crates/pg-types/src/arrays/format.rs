//! The text and binary formats of arrays.

use std::fmt::Write;

use super::{DIMENSIONS_MAX, checked_array, too_many_dimensions};
use crate::io::{self, invalid_binary, is_space};
use crate::{Array, Context, Datum, Dimension, Result, SqlState, Type};

pub(crate) fn input(text: &str, element: &Type, context: &Context) -> Result<Datum> {
    let mut parser = Parser { rest: text, elements: Vec::new(), lengths: Vec::new(), element_depth: None };
    let Some(dimensions) = parser.literal() else {
        return Err(SqlState::INVALID_TEXT_REPRESENTATION.error(format!("malformed array literal: \"{text:.200}\"")));
    };
    let convert = |text: Option<String>| text.map_or(Ok(Datum::Null), |text| io::input(&text, element, context));
    checked_array(parser.elements.into_iter().map(convert).collect::<Result<_>>()?, dimensions).map(Datum::from)
}

/// A parser of array literals. Its methods return `None` for a malformed one.
struct Parser<'a> {
    rest: &'a str,
    elements: Vec<Option<String>>,
    /// The length of the first list that has ended at each depth.
    lengths: Vec<Option<usize>>,
    element_depth: Option<usize>,
}

impl Parser<'_> {
    fn skip(&mut self, symbol: char) -> Option<()> {
        self.rest = self.rest.trim_start_matches(is_space).strip_prefix(symbol)?;
        Some(())
    }

    fn literal(&mut self) -> Option<Vec<Dimension>> {
        let mut declared = Vec::new();
        while self.skip('[').is_some() {
            let (bounds, rest) = self.rest.split_once(']')?;
            let (lower, upper) = bounds.split_once(':').unwrap_or(("1", bounds));
            let lower_bound: i32 = lower.parse().ok()?;
            let length = i64::from(upper.parse::<i32>().ok()?) - i64::from(lower_bound) + 1;
            declared.push(Dimension { length: length.try_into().ok()?, lower_bound });
            self.rest = rest;
        }
        if !declared.is_empty() {
            self.skip('=')?;
        }
        self.skip('{')?;
        self.list(0)?;
        let lengths = self.lengths.iter().flatten().copied();
        if declared.is_empty() {
            declared.extend(lengths.clone().map(|length| Dimension { length, lower_bound: 1 }));
        }
        let is_consistent = lengths.eq(declared.iter().map(|dimension| dimension.length));
        (is_consistent && self.rest.chars().all(is_space)).then_some(declared)
    }

    /// Parses the items that follow an opening brace, and the closing one.
    fn list(&mut self, depth: usize) -> Option<()> {
        if self.lengths.len() == depth {
            // One level too many is parsed, so that the error can name the limit.
            (depth <= DIMENSIONS_MAX).then(|| self.lengths.push(None))?;
        }
        let mut length = 0;
        while self.skip('}').is_none() {
            if length > 0 {
                self.skip(',')?;
            }
            if self.skip('{').is_some() {
                self.list(depth + 1)?;
            } else {
                self.element()?;
                self.element_depth.get_or_insert(depth).eq(&&depth).then_some(())?;
            }
            length += 1;
        }
        let is_level = self.element_depth.is_none_or(|element_depth| element_depth + 1 == self.lengths.len());
        (is_level && *self.lengths[depth].get_or_insert(length) == length).then_some(())
    }

    fn element(&mut self) -> Option<()> {
        let is_quoted = self.skip('"').is_some();
        let mut characters = if is_quoted { self.rest } else { self.rest.trim_start_matches(is_space) }.chars();
        let mut element = String::new();
        // The length of the element without the unescaped spaces at its end.
        let mut significant = 0;
        let mut has_escapes = false;
        loop {
            self.rest = characters.as_str();
            let next = characters.next()?;
            match next {
                '"' if is_quoted => {
                    self.rest = characters.as_str();
                    break;
                }
                ',' | '}' if !is_quoted => break,
                '"' | '{' if !is_quoted => return None,
                '\\' => element.push(characters.next()?),
                _ => element.push(next),
            }
            has_escapes |= next == '\\';
            if is_quoted || !is_space(next) {
                significant = element.len();
            }
        }
        element.truncate(significant);
        let is_bare = !is_quoted && !has_escapes;
        let is_missing = is_bare && element.is_empty();
        self.elements.push(Some(element).filter(|word| !(is_bare && word.eq_ignore_ascii_case("null"))));
        (!is_missing).then_some(())
    }
}

pub(crate) fn output(array: &Array, element: &Type, context: &Context, text: &mut String) {
    if array.dimensions.iter().any(|dimension| dimension.lower_bound != 1) {
        text.extend([&bounds(array), "="]);
    }
    output_list(&array.elements, &array.dimensions, text, &|value, text| {
        if value.is_null() {
            return text.push_str("NULL");
        }
        let plain = io::to_text(value, element, context);
        let has_syntax = plain.contains(|next| is_space(next) || "\"\\{},".contains(next));
        if has_syntax || plain.is_empty() || plain.eq_ignore_ascii_case("null") {
            text.extend(["\"", &plain.replace('\\', "\\\\").replace('"', "\\\""), "\""]);
        } else {
            text.push_str(&plain);
        }
    });
}

fn output_list(elements: &[Datum], dimensions: &[Dimension], text: &mut String, output: &dyn Fn(&Datum, &mut String)) {
    text.push('{');
    if let [outer, inner @ ..] = dimensions {
        for (index, item) in elements.chunks(elements.len() / outer.length).enumerate() {
            if index > 0 {
                text.push(',');
            }
            if inner.is_empty() { output(&item[0], text) } else { output_list(item, inner, text, output) }
        }
    }
    text.push('}');
}

/// Returns the ranges of the subscripts, as in `[1:2][0:5]`.
pub(super) fn bounds(array: &Array) -> String {
    array.dimensions.iter().fold(String::new(), |mut text, dimension| {
        _ = write!(text, "[{}:{}]", dimension.lower_bound, dimension.upper_bound());
        text
    })
}

pub(crate) fn input_vector(text: &str, element: &Type, context: &Context) -> Result<Datum> {
    let elements = text.split_ascii_whitespace().map(|number| io::input(number, element, context));
    Ok(Array::starting_at(0, elements.collect::<Result<_>>()?).into())
}

pub(crate) fn output_vector(vector: &Array, text: &mut String) {
    for (index, number) in vector.elements.iter().filter_map(Datum::as_int).enumerate() {
        _ = write!(text, "{}{number}", if index > 0 { " " } else { "" });
    }
}

pub(crate) fn receive(mut bytes: &[u8], element: &Type) -> Result<Array> {
    fn integer(bytes: &mut &[u8]) -> Result<i32> {
        let (first, rest) = bytes.split_first_chunk().ok_or_else(invalid_binary)?;
        *bytes = rest;
        Ok(i32::from_be_bytes(*first))
    }
    let count = |bytes: &mut &[u8]| usize::try_from(integer(bytes)?).map_err(|_| invalid_binary());
    let dimension_count = count(&mut bytes)?;
    if dimension_count > DIMENSIONS_MAX {
        return Err(too_many_dimensions());
    }
    let _has_nulls = integer(&mut bytes)?;
    if integer(&mut bytes)?.cast_unsigned() != element.oid() {
        return Err(SqlState::DATATYPE_MISMATCH.error(format!("the binary array has no elements of type {element}")));
    }
    let dimension = |_| Ok(Dimension { length: count(&mut bytes)?, lower_bound: integer(&mut bytes)? });
    let dimensions: Vec<Dimension> = (0..dimension_count).map(dimension).collect::<Result<_>>()?;
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        elements.push(match usize::try_from(integer(&mut bytes)?) {
            Ok(length) => io::receive(bytes.split_off(..length).ok_or_else(invalid_binary)?, element)?,
            Err(_) => Datum::Null,
        });
    }
    let expected = dimensions.iter().map(|dimension| dimension.length).reduce(usize::saturating_mul);
    if expected.unwrap_or(0) != elements.len() {
        return Err(invalid_binary());
    }
    checked_array(elements, dimensions)
}

pub(crate) fn send(array: &Array, element: &Type, bytes: &mut Vec<u8>) {
    let has_nulls = array.elements.iter().any(Datum::is_null);
    let header = [array.dimensions.len() as u32, has_nulls.into(), element.oid()];
    let dimensions =
        array.dimensions.iter().flat_map(|dimension| [dimension.length as u32, dimension.lower_bound.cast_unsigned()]);
    bytes.extend(header.into_iter().chain(dimensions).flat_map(u32::to_be_bytes));
    array.elements.iter().for_each(|value| io::send_with_length(value, element, bytes));
}
