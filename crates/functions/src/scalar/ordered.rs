//! Implements ORDER BY within an aggregate call by sorting the collected values. Each value is the last field of a ROW
//! whose other fields are the sort keys.

use arrow::array::AsArray;
use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, SortField};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::lists::{ListWriter, Lists, element_field, element_of};
use super::temporal::function;
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};

/// `$ordered` takes an array of ROWs and a string with one letter per sort key: `a` for ascending or `d` for
/// descending, in upper case for NULLS FIRST.
pub(super) const FUNCTIONS: &[Definition] =
    &[function("$ordered", &[Param::Any, Param::Text], 2, Returns::Computed(result), Nulls::Propagate, ordered)];

fn result(types: &[DataType]) -> Option<DataType> {
    let DataType::Struct(fields) = element_of(types.first()?)? else { return None };
    Some(DataType::List(element_field(fields.last()?.data_type())))
}

/// Sorts each array. Ties are broken by the values themselves, so the result does not depend on arrival order.
fn ordered(arguments: &Arguments<'_>) -> Result<ColumnarValue> {
    let lists = Lists::new(arguments, 0)?;
    let letters = arguments.text(1)?;
    let Some((rows, values)) = lists.elements().as_struct_opt().and_then(|rows| Some((rows, rows.columns().last()?)))
    else {
        return exec_err!("expected an array of ROWs to sort");
    };
    let letters = (arguments.rows_to_compute() > 0).then(|| letters.get(0)).flatten().unwrap_or_default();
    let options = letters.chars().chain(std::iter::repeat('A')).map(|letter| SortOptions {
        descending: letter.eq_ignore_ascii_case(&'d'),
        nulls_first: letter.is_ascii_uppercase(),
    });
    let fields = rows.columns().iter().zip(options);
    let fields = fields.map(|(column, options)| SortField::new_with_options(column.data_type().clone(), options));
    let keys = RowConverter::new(fields.collect())?.convert_columns(rows.columns())?;
    let mut out = ListWriter::default();
    for row in 0..arguments.rows_to_compute() {
        let places = lists.get(row);
        places.clone().into_iter().flatten().for_each(|place| out.pick(0, place));
        out.row().sort_by_key(|(_, place)| keys.row(*place));
        out.end_row(places.is_some());
    }
    arguments.finish(out.finish(&[values.as_ref()])?)
}
