//! The `ARRAY_*` functions and `ELEMENT`. They return NULL for a NULL array.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array, AsArray, BooleanArray, Int32Array, ListArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, OffsetBuffer};
use arrow::compute::take;
use arrow::datatypes::{DataType, Int32Type, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::lists::{Argument, ElementSet, ListWriter, Lists, element_field, element_of, find, same_array};
use super::temporal::{column, function};
use super::write::{push_repeated, texts};
use crate::definition::{Arguments, Definition, Fails, Nulls, Param, Returns, Signature, Text};

const ANY: &[Param] = &[Param::Any];
const ANY_2: &[Param] = &[Param::Any, Param::Any];
const ARRAY: Returns = Returns::Computed(same_array);
const ELEMENT: Returns = Returns::Computed(|types| element_of(types.first()?).cloned());

/// Defines a function of an array and a second argument, which the planner has cast to match the element type.
const fn with_element(name: &'static str, returns: Returns, nulls: Nulls, eval: crate::definition::Eval) -> Definition {
    function(name, ANY_2, 2, returns, nulls, eval)
}

pub(super) const FUNCTIONS: &[Definition] = &[
    with_element(
        "array_contains",
        Returns::Computed(|types| element_of(types.first()?).map(|_| DataType::Boolean)),
        Nulls::Maybe,
        array_contains,
    )
    .never_fails(),
    with_element(
        "array_position",
        Returns::Computed(|types| element_of(types.first()?).map(|_| DataType::Int32)),
        Nulls::Propagate,
        array_position,
    )
    .never_fails(),
    with_element("array_remove", ARRAY, Nulls::Maybe, array_remove).never_fails(),
    with_element("array_append", ARRAY, Nulls::Maybe, |arguments| array_extend(arguments, true)).never_fails(),
    with_element("array_prepend", ARRAY, Nulls::Maybe, |arguments| array_extend(arguments, false)).never_fails(),
    with_element("array_union", ARRAY, Nulls::Propagate, |arguments| set(arguments, |_| true, true)).never_fails(),
    with_element("array_except", ARRAY, Nulls::Propagate, |arguments| set(arguments, |also| !also, false))
        .never_fails(),
    with_element("array_intersect", ARRAY, Nulls::Propagate, |arguments| set(arguments, |also| also, false))
        .never_fails(),
    function("array_distinct", ANY, 1, ARRAY, Nulls::Propagate, array_distinct).never_fails(),
    function("array_reverse", ANY, 1, ARRAY, Nulls::Propagate, array_reverse).never_fails(),
    // Kept for jobs planned by earlier releases. It treats an end of 0 as the position before the first element.
    function("array_slice", &[Param::Any, Param::Int, Param::Int], 2, ARRAY, Nulls::Propagate, |arguments| {
        array_slice(arguments, 0)
    })
    .never_fails(),
    function("$array_slice", &[Param::Any, Param::Int, Param::Int], 2, ARRAY, Nulls::Propagate, |arguments| {
        array_slice(arguments, 1)
    })
    .never_fails(),
    function("array_sort", &[Param::Any, Param::Bool, Param::Bool], 1, ARRAY, Nulls::Propagate, array_sort)
        .never_fails(),
    function("array_max", ANY, 1, ELEMENT, Nulls::Maybe, |arguments| extreme(arguments, Ordering::Greater))
        .never_fails(),
    function("array_min", ANY, 1, ELEMENT, Nulls::Maybe, |arguments| extreme(arguments, Ordering::Less)).never_fails(),
    function("element", ANY, 1, ELEMENT, Nulls::Maybe, |arguments| {
        only(arguments, "ELEMENT requires an array of at most one element, not")
    }),
    function("$only", ANY, 1, ELEMENT, Nulls::Maybe, |arguments| {
        only(arguments, "a scalar subquery must return at most one row, not")
    }),
    function("$copies", &[Param::Long], 1, Returns::Computed(|_| Some(of_marks())), Nulls::Never, copies),
    function(
        "array_join",
        &[Param::Any, Param::Text, Param::Text],
        2,
        Returns::Computed(|types| (*element_of(types.first()?)? == DataType::Utf8).then_some(DataType::Utf8)),
        Nulls::Propagate,
        array_join,
    )
    .never_fails(),
    Definition {
        name: "array_concat",
        aliases: &[],
        signature: Signature { params: ANY, required: 1, variadic: true, returns: ARRAY },
        nulls: Nulls::Propagate,
        volatile: false,
        fails: Fails::Never,
        eval: array_concat,
    },
];

fn array_contains(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let wanted = Argument::new(arguments, 1)?;
    let converter = lists.converter()?;
    let elements = lists.rows(&converter)?;
    let needles = wanted.rows(&converter)?;
    let contains = |row| Some(find(&elements, lists.get(row)?, needles.row(wanted.place(row))).is_some());
    let found: BooleanArray = (0..arguments.rows_to_compute()).map(contains).collect();
    arguments.finish(Arc::new(found))
}

fn array_position(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let wanted = Argument::new(arguments, 1)?;
    let converter = lists.converter()?;
    let elements = lists.rows(&converter)?;
    let needles = wanted.rows(&converter)?;
    let position = |row| {
        let places = lists.get(row).filter(|_| wanted.is_valid(row))?;
        let found = find(&elements, places.clone(), needles.row(wanted.place(row)));
        Some(found.map_or(0, |index| (index - places.start + 1) as i32))
    };
    let found: Int32Array = (0..arguments.rows_to_compute()).map(position).collect();
    arguments.finish(Arc::new(found))
}

fn array_remove(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let wanted = Argument::new(arguments, 1)?;
    let converter = lists.converter()?;
    let elements = lists.rows(&converter)?;
    let needles = wanted.rows(&converter)?;
    each(arguments, &lists, |row, places, out| {
        let needle = needles.row(wanted.place(row));
        places.filter(|index| elements.row(*index) != needle).for_each(|index| out.pick(0, index));
    })
}

/// Builds one array per row from the elements of argument 0 that `write` picks.
fn each(
    arguments: &Arguments<'_>,
    lists: &Lists,
    mut write: impl FnMut(usize, std::ops::Range<usize>, &mut ListWriter),
) -> Result<ColumnarValue> {
    let mut out = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        let places = lists.get(row);
        let valid = places.is_some();
        if let Some(places) = places {
            write(row, places, &mut out);
        }
        out.end_row(valid);
    }
    arguments.finish(out.finish(&[lists.elements().as_ref()])?)
}

fn array_extend(arguments: &Arguments<'_>, behind: bool) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let added = Argument::new(arguments, 1)?;
    let mut out = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        let places = lists.get(row);
        let valid = places.is_some();
        if !behind {
            out.pick(1, added.place(row));
        }
        places.into_iter().flatten().for_each(|index| out.pick(0, index));
        if behind {
            out.pick(1, added.place(row));
        }
        out.end_row(valid);
    }
    arguments.finish(out.finish(&[lists.elements().as_ref(), added.array.as_ref()])?)
}

/// Implements the set operations. Returns the distinct elements of the first array for which `keep` is true; `keep`
/// receives whether the element is also in the second array. With `both`, appends the remaining distinct elements of
/// the second array.
fn set(arguments: &Arguments<'_>, keep: fn(bool) -> bool, both: bool) -> Result<ColumnarValue> {
    let left = Lists::new(arguments, 0)?;
    let right = Lists::new(arguments, 1)?;
    let converter = left.converter()?;
    let ours = left.rows(&converter)?;
    let theirs = right.rows(&converter)?;
    let mut out = ListWriter::default();
    let mut seen = ElementSet::default();
    let mut others = ElementSet::default();
    for row in 0..arguments.rows_to_compute() {
        let (Some(first), Some(second)) = (left.get(row), right.get(row)) else {
            out.end_row(false);
            continue;
        };
        seen.clear();
        others.clear();
        for index in second.clone().filter(|_| !both) {
            others.insert(theirs.row(index));
        }
        for index in first {
            let element = ours.row(index);
            if keep(others.contains(element)) && seen.insert(element) {
                out.pick(0, index);
            }
        }
        if both {
            second.filter(|index| seen.insert(theirs.row(*index))).for_each(|index| out.pick(1, index));
        }
        out.end_row(true);
    }
    arguments.finish(out.finish(&[left.elements().as_ref(), right.elements().as_ref()])?)
}

fn array_distinct(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let elements = lists.rows(&lists.converter()?)?;
    let mut seen = ElementSet::default();
    each(arguments, &lists, |_, places, out| {
        seen.clear();
        places.filter(|index| seen.insert(elements.row(*index))).for_each(|index| out.pick(0, index));
    })
}

fn array_reverse(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    each(arguments, &lists, |_, places, out| places.rev().for_each(|index| out.pick(0, index)))
}

/// Returns the elements from a start to an end position, inclusive. Positions start at 1, and negative ones count from
/// the end. A position of 0 is treated as `zero`.
fn array_slice(arguments: &Arguments<'_>, zero: i64) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let starts = arguments.numbers::<Int32Type>(1)?;
    let ends = match arguments.values.len() {
        2 => crate::definition::Numbers::Constant(Some(i32::MAX)),
        _ => arguments.numbers::<Int32Type>(2)?,
    };
    let mut out = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        let (Some(places), Some(start), Some(end)) = (lists.get(row), starts.get(row), ends.get(row)) else {
            out.end_row(false);
            continue;
        };
        let length = places.len() as i64;
        let from_start = |place: i32| match place {
            ..0 => length + i64::from(place) + 1,
            0 => zero,
            place => i64::from(place),
        };
        let end = match from_start(end) {
            // This also covers a negative end that resolves to position 0.
            0 => zero,
            end => end.min(length),
        };
        let start = from_start(start).max(1);
        let end = end.min(length);
        for place in start..=end {
            out.pick(0, places.start + (place - 1) as usize);
        }
        out.end_row(true);
    }
    arguments.finish(out.finish(&[lists.elements().as_ref()])?)
}

/// Sorts each array, in ascending order by default. Nulls default to first in ascending order and to last in descending
/// order.
fn array_sort(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let elements = lists.rows(&lists.converter()?)?;
    let flag = |index: usize| (index < arguments.values.len()).then(|| column(arguments, index)).transpose();
    let nulls = lists.elements().nulls();
    let is_null = |index: &usize| nulls.is_some_and(|nulls| nulls.is_null(*index));
    let ascending = flag(1)?;
    let nulls_first = flag(2)?;
    let asked = |flags: &Option<arrow::array::ArrayRef>, row: usize, default: bool| match flags {
        None => Some(default),
        Some(flags) => flags.is_valid(row).then(|| flags.as_boolean().value(row)),
    };
    let mut out = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        let ascending = asked(&ascending, row, true);
        let order = ascending.and_then(|ascending| Some((ascending, asked(&nulls_first, row, ascending)?)));
        let (Some(places), Some((ascending, nulls_first))) = (lists.get(row), order) else {
            out.end_row(false);
            continue;
        };
        places.for_each(|index| out.pick(0, index));
        out.row().sort_by(|(_, left), (_, right)| match (is_null(left), is_null(right)) {
            (false, false) if ascending => elements.row(*left).cmp(&elements.row(*right)),
            (false, false) => elements.row(*right).cmp(&elements.row(*left)),
            (left, right) if nulls_first => right.cmp(&left),
            (left, right) => left.cmp(&right),
        });
        out.end_row(true);
    }
    arguments.finish(out.finish(&[lists.elements().as_ref()])?)
}

/// Returns the greatest or the smallest element, ignoring nulls.
fn extreme(arguments: &Arguments<'_>, wanted: Ordering) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let elements = lists.rows(&lists.converter()?)?;
    let nulls = lists.elements().nulls();
    let best = |row| {
        let places = lists.get(row)?.filter(|index| nulls.is_none_or(|nulls| nulls.is_valid(*index)));
        let best = places.reduce(
            |best, index| {
                if elements.row(index).cmp(&elements.row(best)) == wanted { index } else { best }
            },
        );
        best.map(|index| index as u32)
    };
    let places: UInt32Array = (0..arguments.rows_to_compute()).map(best).collect();
    arguments.finish(take(lists.elements(), &places, None)?)
}

fn of_marks() -> DataType {
    DataType::List(element_field(&DataType::Boolean))
}

/// Returns an array whose length is the argument. Its elements are placeholders.
fn copies(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let counts = arguments.numbers::<Int64Type>(0)?;
    let count = |row| counts.get(row).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
    let lengths: Vec<usize> = (0..arguments.rows_to_compute()).map(count).collect();
    let all = lengths.iter().fold(0_usize, |all, length| all.saturating_add(*length));
    if i32::try_from(all).is_err() {
        return exec_err!("one batch expands to more than 2,147,483,647 rows");
    }
    let elements = Arc::new(BooleanArray::new(BooleanBuffer::new_unset(all), None));
    let offsets = OffsetBuffer::from_lengths(lengths);
    arguments.finish(Arc::new(ListArray::try_new(element_field(&DataType::Boolean), offsets, elements, None)?))
}

/// Returns the only element of each array, or NULL if it is empty. `rule` starts the error message for an array with
/// several elements.
fn only(arguments: &Arguments<'_>, rule: &str) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let mut found = Vec::with_capacity(arguments.rows_to_compute());
    for row in 0..arguments.rows_to_compute() {
        let places = lists.get(row).unwrap_or(0..0);
        if places.len() > 1 {
            return exec_err!("{rule} {}", places.len());
        }
        found.push(places.last().map(|index| index as u32));
    }
    arguments.finish(take(lists.elements(), &UInt32Array::from(found), None)?)
}

fn array_join(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let delimiter = arguments.text(1)?;
    // Null elements are skipped, or replaced by the third argument if there is one. If that is null, so is the result.
    let replaced = arguments.values.len() > 2;
    let instead = if replaced { arguments.text(2)? } else { Text::Constant(None) };
    let elements = lists.elements().as_string::<i32>();
    texts(arguments, |row, out| {
        let places = lists.get(row)?;
        let delimiter = delimiter.get(row)?;
        let instead = instead.get(row);
        if replaced && instead.is_none() {
            return None;
        }
        let mut first = true;
        for index in places {
            let Some(text) = elements.is_valid(index).then(|| elements.value(index)).or(instead) else { continue };
            if !first {
                push_repeated(out, delimiter);
            }
            first = false;
            push_repeated(out, text);
        }
        Some(())
    })
}

fn array_concat(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = (0..arguments.values.len()).map(|index| Lists::new(arguments, index)).collect::<Result<Vec<_>>>()?;
    let mut out = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        for (source, lists) in lists.iter().enumerate() {
            lists.get(row).into_iter().flatten().for_each(|index| out.pick(source, index));
        }
        out.end_row(lists.iter().all(|lists| lists.get(row).is_some()));
    }
    let sources: Vec<&dyn Array> = lists.iter().map(|lists| lists.elements().as_ref()).collect();
    arguments.finish(out.finish(&sources)?)
}
