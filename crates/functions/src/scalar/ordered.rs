//! ORDER BY within an aggregate's call: the values that it has gathered, each in a ROW behind what it is ordered by.

use arrow::array::AsArray;
use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, SortField};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::lists::{ListWriter, Lists, element_field, element_of};
use super::temporal::function;
use crate::definition::{Arguments, Definition, Nulls, Param, Returns};

/// ROWs, and a letter for each of their fields but the last: `a` ascending or `d` descending, in upper case where nulls come first.
pub(super) const FUNCTIONS: &[Definition] =
    &[function("$ordered", &[Param::Any, Param::Text], 2, Returns::Computed(result), Nulls::Propagate, ordered)];

fn result(types: &[DataType]) -> Option<DataType> {
    let DataType::Struct(fields) = element_of(types.first()?)? else { return None };
    Some(DataType::List(element_field(fields.last()?.data_type())))
}

/// Values that the order leaves equal are sorted by themselves: so nothing depends on the order in which they have come.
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
