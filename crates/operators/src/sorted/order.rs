//! Compares the rows of one key. Each row has a one-word sort prefix, and columns are compared only if the prefixes do
//! not decide the order.

use std::cmp::Ordering;

use weir_state::rows::PackedRow;
use weir_state::values::{Data, Form, Values};
use weir_types::graph::SortColumn;

use crate::encoding::append_sortable_string;

/// The non-key columns of an input row or of a stored row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum View<'a> {
    /// A row of the input batch.
    Fresh(&'a [Values], usize),
    /// A stored row.
    Kept(PackedRow<'a>),
}

impl<'a> View<'a> {
    fn is_null(&self, column: usize) -> bool {
        match self {
            View::Fresh(values, row) => values[column].is_null(*row),
            View::Kept(packed) => packed.is_null(column),
        }
    }

    fn word(&self, column: usize) -> Option<i64> {
        match self {
            View::Fresh(values, row) => match &values[column].data {
                Data::Words(words) if !values[column].is_null(*row) => Some(words[*row]),
                _ => None,
            },
            View::Kept(packed) => packed.word(column),
        }
    }

    fn float(&self, column: usize) -> Option<f64> {
        match self {
            View::Fresh(values, row) => match &values[column].data {
                Data::Floats(floats) if !values[column].is_null(*row) => Some(floats[*row]),
                _ => None,
            },
            View::Kept(packed) => packed.float(column),
        }
    }

    fn wide(&self, column: usize) -> Option<i128> {
        match self {
            View::Fresh(values, row) => match &values[column].data {
                Data::Wides(wides) if !values[column].is_null(*row) => Some(wides[*row]),
                _ => None,
            },
            View::Kept(packed) => packed.wide(column),
        }
    }

    fn bytes(&self, column: usize) -> Option<&'a [u8]> {
        match self {
            View::Fresh(values, row) => match &values[column].data {
                Data::Bytes(bytes) if !values[column].is_null(*row) => Some(bytes.value(*row)),
                _ => None,
            },
            View::Kept(packed) => packed.bytes(column),
        }
    }
}

/// A column that rows are sorted by.
#[derive(Clone, Copy, Debug)]
struct Column {
    /// The index among the non-key columns.
    value: usize,
    form: Form,
    descending: bool,
    nulls_first: bool,
}

impl Column {
    /// Returns the sort prefix of a value whose ascending encoding is `up`. The two extreme prefixes are reserved for
    /// nulls.
    fn lead(&self, up: u64) -> u64 {
        self.directed(up).clamp(LEAST, GREATEST)
    }

    /// Shortens a sort prefix without reversing any order. Integers keep their lower bits, because most are small.
    fn shortened(&self, lead: u64) -> u32 {
        const MIDDLE: u64 = (1 << 63) - (1 << 31);
        match self.form {
            Form::Word | Form::Wide => u32::try_from(lead.saturating_sub(MIDDLE)).unwrap_or(u32::MAX),
            Form::Float | Form::Bytes => (lead >> 32) as u32,
        }
    }

    fn directed(&self, up: u64) -> u64 {
        if self.descending { !up } else { up }
    }

    fn null(&self) -> u64 {
        if self.nulls_first { u64::MIN } else { u64::MAX }
    }

    fn compare<T>(&self, a: Option<T>, b: Option<T>, ascending: impl Fn(T, T) -> Ordering) -> Ordering {
        match (a, b) {
            (None, None) => Ordering::Equal,
            (None, Some(_)) if self.nulls_first => Ordering::Less,
            (Some(_), None) if !self.nulls_first => Ordering::Less,
            (None, Some(_)) | (Some(_), None) => Ordering::Greater,
            (Some(a), Some(b)) if self.descending => ascending(b, a),
            (Some(a), Some(b)) => ascending(a, b),
        }
    }
}

/// The least and the greatest sort prefix of a non-null value. Several values may share each of them.
const LEAST: u64 = 1;
const GREATEST: u64 = u64::MAX - 1;

/// Returns whether only one number has this sort prefix.
#[inline]
pub(crate) fn is_unambiguous(lead: u64) -> bool {
    lead != LEAST && lead != GREATEST
}

/// The sort order of the rows within a key.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    columns: Vec<Column>,
    /// Whether equal sort prefixes imply equal rows, except at `LEAST` and `GREATEST`.
    exact: bool,
}

impl Order {
    /// Creates the order for the given input columns. `value` returns a column's index among the non-key columns, and
    /// its form. Key columns are ignored, because only rows of the same key are compared.
    pub(crate) fn new(columns: &[SortColumn], value: impl Fn(usize) -> Option<(usize, Form)>) -> Self {
        let column = |sort: &SortColumn| {
            let (value, form) = value(sort.column)?;
            Some(Column { value, form, descending: sort.descending, nulls_first: sort.nulls_first })
        };
        let columns: Vec<Column> = columns.iter().filter_map(column).collect();
        let exact = columns.len() < 2 && columns.iter().all(|column| column.form != Form::Bytes);
        Self { columns, exact }
    }

    /// Returns the index of the first sort column among the non-key columns.
    pub(crate) fn first_value(&self) -> Option<usize> {
        self.columns.first().map(|column| column.value)
    }

    /// Returns the value columns by which rows are sorted.
    pub(crate) fn values(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().map(|column| column.value)
    }

    /// Computes the sort prefixes of all rows of a batch.
    pub(crate) fn leads(&self, values: &[Values], rows: usize, into: &mut Vec<u64>) {
        into.clear();
        match self.columns.first() {
            Some(column) => Self::leads_of(column, values, rows, into),
            None => into.resize(rows, 0),
        }
    }

    /// Returns the second column, if equal sort prefixes can show that the first one is equal.
    fn second(&self) -> Option<&Column> {
        self.columns.get(1).filter(|_| self.columns[0].form != Form::Bytes)
    }

    /// Returns the prefixes of the second sort column in a batch, or none if they are not used.
    pub(crate) fn ties(&self, values: &[Values], rows: usize) -> Vec<u32> {
        let Some(column) = self.second() else { return Vec::new() };
        let mut leads = Vec::new();
        Self::leads_of(column, values, rows, &mut leads);
        leads.into_iter().map(|lead| column.shortened(lead)).collect()
    }

    /// Returns the prefix of the second sort column of a stored row.
    pub(crate) fn tie(&self, row: PackedRow<'_>) -> u32 {
        self.second().map_or(0, |column| column.shortened(Self::lead_of(column, row)))
    }

    fn leads_of(column: &Column, values: &[Values], rows: usize, into: &mut Vec<u64>) {
        let values = &values[column.value];
        match &values.data {
            Data::Words(words) => into.extend(words[..rows].iter().map(|&word| column.lead(unsigned(word)))),
            Data::Floats(floats) => into.extend(floats[..rows].iter().map(|&float| column.lead(float_up(float)))),
            Data::Wides(wides) => into.extend(wides[..rows].iter().map(|&wide| column.lead(wide_up(wide)))),
            Data::Bytes(bytes) => into.extend((0..rows).map(|row| column.lead(bytes_up(bytes.value(row))))),
        }
        if let Some(nulls) = &values.nulls {
            (0..rows).filter(|&row| nulls.is_null(row)).for_each(|row| into[row] = column.null());
        }
    }

    /// Returns the sort prefix of a stored row.
    pub(crate) fn lead(&self, row: PackedRow<'_>) -> u64 {
        self.columns.first().map_or(0, |column| Self::lead_of(column, row))
    }

    fn lead_of(column: &Column, row: PackedRow<'_>) -> u64 {
        let up = match column.form {
            Form::Word => row.word(column.value).map(unsigned),
            Form::Float => row.float(column.value).map(float_up),
            Form::Wide => row.wide(column.value).map(wide_up),
            Form::Bytes => row.bytes(column.value).map(bytes_up),
        };
        up.map_or(column.null(), |up| column.lead(up))
    }

    /// Returns the exact position of a row's integer or time in the direction of the order. NULLs are beyond all
    /// values. The position differs from the sort prefix only at the two extremes, where adjacent values share a
    /// prefix.
    #[inline]
    pub(crate) fn position<'a>(&self, lead: u64, view: impl FnOnce() -> View<'a>) -> i128 {
        match (lead, self.columns.first()) {
            (u64::MIN, _) => i128::MIN,
            (u64::MAX, _) => i128::MAX,
            (LEAST | GREATEST, Some(column)) if column.form == Form::Word => {
                view().word(column.value).map_or(lead, |word| column.directed(unsigned(word))).into()
            }
            _ => lead.into(),
        }
    }

    /// Returns whether all rows with this sort prefix compare equal.
    #[inline]
    pub(crate) fn implies_equality(&self, lead: u64) -> bool {
        self.exact && is_unambiguous(lead)
    }

    /// Compares two rows by their sort prefixes and, if necessary, by their columns.
    #[inline]
    pub(crate) fn compare<'a>(
        &self,
        (a, a_view): (u64, impl FnOnce() -> View<'a>),
        (b, b_view): (u64, impl FnOnce() -> View<'a>),
    ) -> Ordering {
        match a.cmp(&b) {
            Ordering::Equal if !self.implies_equality(a) => self.compare_columns(a_view(), b_view()),
            ordering => ordering,
        }
    }

    /// Appends bytes that compare as the sort columns of a row do. No such sequence is a prefix of another.
    pub(crate) fn write_sort_key(&self, row: View<'_>, into: &mut Vec<u8>) {
        for column in &self.columns {
            if row.is_null(column.value) {
                into.push(if column.nulls_first { 0 } else { 2 });
                continue;
            }
            into.push(1);
            let start = into.len();
            match column.form {
                Form::Word => into.extend(row.word(column.value).map_or(0, unsigned).to_be_bytes()),
                Form::Float => into.extend(row.float(column.value).map_or(0, float_up).to_be_bytes()),
                Form::Wide => into.extend((row.wide(column.value).unwrap_or(0) ^ i128::MIN).to_be_bytes()),
                Form::Bytes => append_sortable_string(row.bytes(column.value).unwrap_or_default(), into),
            }
            if column.descending {
                into[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
    }

    fn compare_columns(&self, a: View<'_>, b: View<'_>) -> Ordering {
        for column in &self.columns {
            let value = column.value;
            let ordering = match column.form {
                Form::Word => column.compare(a.word(value), b.word(value), |a, b| a.cmp(&b)),
                Form::Float => column.compare(a.float(value), b.float(value), |a, b| float_up(a).cmp(&float_up(b))),
                Form::Wide => column.compare(a.wide(value), b.wide(value), |a, b| a.cmp(&b)),
                Form::Bytes => column.compare(a.bytes(value), b.bytes(value), <[u8]>::cmp),
            };
            if ordering != Ordering::Equal {
                return ordering;
            }
        }
        Ordering::Equal
    }
}

/// Maps a signed integer to an unsigned one, preserving order.
fn unsigned(word: i64) -> u64 {
    word as u64 ^ (1 << 63)
}

/// Encodes a float in ascending order. Both zeros are equal, and NaN is the greatest value.
fn float_up(float: f64) -> u64 {
    let bits = if float == 0.0 {
        0
    } else if float.is_nan() {
        i64::MAX
    } else {
        float.to_bits() as i64
    };
    unsigned(bits ^ (((bits >> 63) as u64) >> 1) as i64)
}

/// Encodes a decimal in ascending order, saturating at 64 bits.
fn wide_up(wide: i128) -> u64 {
    unsigned(wide.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}

fn bytes_up(bytes: &[u8]) -> u64 {
    let mut first = [0; 8];
    let len = bytes.len().min(8);
    first[..len].copy_from_slice(&bytes[..len]);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Decimal128Array, Float64Array, Int64Array, StringArray};
    use weir_state::rows::PackedRows;

    use super::*;

    /// Returns a column of every value form, including distinct values that map to the same sort word.
    fn columns() -> Vec<ArrayRef> {
        let words = [Some(i64::MIN), Some(i64::MIN + 1), Some(-1), Some(0), Some(i64::MAX - 1), Some(i64::MAX), None];
        let floats = [f64::NEG_INFINITY, -1.5, -0.0, 0.0, f64::MIN_POSITIVE, f64::INFINITY, f64::NAN];
        let wides = [i128::MIN, -(1 << 70), i64::MIN.into(), 5, i64::MAX.into(), 1 << 70, i128::MAX];
        let texts = [Some(""), Some("\0"), Some("abcdefgh"), Some("abcdefgh\0"), Some("abcdefghi"), Some("ä"), None];
        vec![
            Arc::new(Int64Array::from(words.to_vec())),
            Arc::new(Float64Array::from(floats.to_vec())),
            Arc::new(Decimal128Array::from(wides.to_vec())),
            Arc::new(StringArray::from(texts.to_vec())),
        ]
    }

    #[test]
    fn words_never_contradict_the_columns_and_kept_rows_are_as_fresh_ones() {
        let columns = columns();
        let values: Vec<Values> = columns.iter().map(|column| Values::new(column).unwrap()).collect();
        let forms: Vec<Form> = columns.iter().map(|column| Form::of(column.data_type()).unwrap()).collect();
        let mut rows = PackedRows::new(&forms);
        (0..7).for_each(|row| rows.put(row, &values, row as usize).unwrap());
        for (column, array) in columns.iter().enumerate() {
            for (descending, nulls_first) in [(false, false), (false, true), (true, false), (true, true)] {
                let sort = SortColumn { column, descending, nulls_first };
                let order = Order::new(&[sort], |column| Some((column, forms[column])));
                let mut leads = Vec::new();
                order.leads(&values, 7, &mut leads);
                let second =
                    Order::new(&[SortColumn { column: 0, ..sort }, sort], |column| Some((column, forms[column])));
                let ties = second.ties(&values, 7);
                let place = |row: usize| {
                    // -0.0 and 0.0 compare equal.
                    let place = if column == 1 && row == 3 { 2 } else { row as i32 };
                    match (array.is_null(row), nulls_first, descending) {
                        (true, true, _) => -100,
                        (true, false, _) => 100,
                        (false, _, true) => -place,
                        (false, _, false) => place,
                    }
                };
                for a in 0..7 {
                    assert_eq!(order.lead(rows.get(a as u32)), leads[a]);
                    assert_eq!(second.tie(rows.get(a as u32)), ties[a]);
                    for b in 0..7 {
                        assert!(ties[a] >= ties[b] || place(a) < place(b), "{sort:?} {a} {b}");
                        let kept = (leads[a], || View::Kept(rows.get(a as u32)));
                        let fresh = (leads[b], || View::Fresh(&values, b));
                        assert_eq!(order.compare(kept, fresh), place(a).cmp(&place(b)), "{sort:?} {a} {b}");
                    }
                }
            }
        }
    }
}
