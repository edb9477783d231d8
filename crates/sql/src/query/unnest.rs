//! Binds `CROSS JOIN UNNEST(array) AS t (x)`, which produces one row per array element or map entry.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Spanned, TableAlias, TableFactor};
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::Result;
use weir_types::materialized::is_numeric_type;
use weir_types::spelling::plural;

use super::binder::{Binder, Source};
use crate::bind::{Relation, Scope};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::correlate::passed_on;
use crate::relations::{Column, Correlate, Kind, Rel, Role, column, column_index};

const EXAMPLE: &str = "Write FROM t CROSS JOIN UNNEST(t.elements) AS e (element).";

/// An `UNNEST(…)` or a user-defined table function in the FROM clause.
pub(crate) struct Unnested<'e> {
    array: &'e ast::Expr,
    alias: Option<&'e TableAlias>,
    ordinality: bool,
    /// Whether `array` is the call of a table function.
    is_function: bool,
    at: Location,
}

impl<'e> Unnested<'e> {
    /// Describes the call of a table function.
    pub(super) fn of_function(call: &'e ast::Expr, alias: Option<&'e TableAlias>, at: Location) -> Self {
        Self { array: call, alias, ordinality: false, is_function: true, at: start(call.span(), at) }
    }
}

/// Returns the parts of a FROM relation if it is an UNNEST.
pub(crate) fn unnested(factor: &TableFactor, at: Location) -> Result<Option<Unnested<'_>>> {
    let at = start(factor.span(), at);
    match factor {
        TableFactor::UNNEST { alias, array_exprs, with_offset, with_offset_alias, with_ordinality } => {
            refuse_if(*with_offset || with_offset_alias.is_some(), at, "WITH OFFSET", "Write WITH ORDINALITY.")?;
            let [array] = array_exprs.as_slice() else {
                return Err(unsupported(at, "UNNEST of several arrays", "Use a separate join for each UNNEST."));
            };
            let at = start(array.span(), at);
            Ok(Some(Unnested { array, alias: alias.as_ref(), ordinality: *with_ordinality, is_function: false, at }))
        }
        TableFactor::Function { lateral: true, name, args, with_ordinality, alias } => {
            if name.to_string().eq_ignore_ascii_case("TABLE")
                && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(call))] = args.as_slice()
            {
                return Ok(Some(Unnested {
                    ordinality: *with_ordinality,
                    ..Unnested::of_function(call, alias.as_ref(), at)
                }));
            }
            if !name.to_string().eq_ignore_ascii_case("UNNEST") {
                let what = format!("the table function {name}");
                return Err(unsupported(at, what, "Write LATERAL TABLE(f(…)) for a user-defined function."));
            }
            let [FunctionArg::Unnamed(FunctionArgExpr::Expr(array))] = args.as_slice() else {
                return Err(invalid(at, "UNNEST takes one array").with_hint(EXAMPLE));
            };
            Ok(Some(Unnested { array, alias: alias.as_ref(), ordinality: *with_ordinality, is_function: false, at }))
        }
        _ => Ok(None),
    }
}

impl Binder<'_> {
    /// Joins each row of `left` with each of its elements that satisfies `condition`.
    pub(crate) fn unnest(
        &self,
        left: Source,
        unnested: &Unnested<'_>,
        outer: bool,
        condition: Option<&ast::Expr>,
    ) -> Result<Source> {
        let Unnested { array, alias, ordinality, is_function, at } = unnested;
        let cx = self.context(left.scope(), *at);
        let mut value = if *is_function { cx.table_function(array)? } else { cx.bind(array)? };
        if is_multiset(&left.rel, &value.expr) {
            value = cx.call("$elements", vec![value])?;
        }
        let mut found = elements(&value.data_type).ok_or_else(|| {
            invalid(*at, format!("UNNEST takes an ARRAY or MAP, not {}", value.type_name())).with_hint(EXAMPLE)
        })?;
        found.iter_mut().for_each(|column| column.lossy_type = value.lossy_type);
        let width = found.len();
        // Always append the ordinality column. It is pruned later if it is unused.
        found.push(Column::plain("ORDINALITY", DataType::Int32, outer));
        if outer {
            found.iter_mut().for_each(|column| column.nullable = true);
        }
        let visible = width + usize::from(*ordinality);
        name(&mut found[..visible], *alias, if *is_function { "the function" } else { "UNNEST" }, *at)?;
        let first = left.rel.columns.len();
        let mut columns = passed_on(&left.rel.columns);
        columns.extend(found);
        let mut relations = left.relations;
        relations.push(Relation::new(alias.map(|alias| alias.name.value.clone()), first..first + visible));
        let condition = condition.map(|condition| {
            let scope = Scope { columns: &columns, relations: &relations };
            self.context(scope, start(condition.span(), *at)).condition(condition)
        });
        let condition = condition.transpose()?.map(|condition| condition.expr);
        // For an inner join, the condition is an ordinary filter.
        let (of_elements, filter) = if outer { (condition, None) } else { (None, condition) };
        let each = Correlate::Unnest { array: value.expr, outer, condition: of_elements };
        let rel = Arc::new(Rel { kind: Kind::Correlate { input: left.rel, each }, columns });
        Ok(Source { rel: rel.filter(filter), relations })
    }
}

/// Returns whether an expression is a declared MULTISET column or the result of COLLECT. Its type is that of a MAP.
pub(crate) fn is_multiset(rel: &Rel, expr: &Expr) -> bool {
    budget::check();
    let Some(index) = column_index(expr) else {
        return matches!(expr, Expr::ScalarFunction(call) if call.func.name() == "$multiset");
    };
    match &rel.kind {
        Kind::Calc { input, exprs, .. } => is_multiset(input, &exprs[index]),
        Kind::StateTtl { input, .. } => is_multiset(input, expr),
        Kind::Correlate { input, each: Correlate::Lookup(lookup) } if index >= input.columns.len() => {
            lookup.table.columns.get(index - input.columns.len()).is_some_and(|column| column.role == Role::Multiset)
        }
        Kind::Window { input, .. }
        | Kind::Rank { input, .. }
        | Kind::Over { input, .. }
        | Kind::Conversion { input, .. }
        | Kind::Correlate { input, .. } => index < input.columns.len() && is_multiset(input, expr),
        Kind::Join(join) => match index.checked_sub(join.left.columns.len()) {
            Some(index) => is_multiset(&join.right, &column(index)),
            None => is_multiset(&join.left, expr),
        },
        Kind::Union(inputs) => inputs.iter().all(|input| is_multiset(input, expr)),
        Kind::Scan(table) => table.columns[index].role == Role::Multiset,
        Kind::Aggregate { .. } | Kind::Group { .. } | Kind::Pattern { .. } => false,
    }
}

/// Returns the columns that unnesting this type produces, or `None` if it is not an array or a map.
fn elements(data_type: &DataType) -> Option<Vec<Column>> {
    match data_type {
        DataType::List(element) => Some(match element.data_type() {
            DataType::Struct(fields) if !is_numeric_type(element.data_type()) => {
                let nullable = |field: &arrow::datatypes::FieldRef| element.is_nullable() || field.is_nullable();
                fields
                    .iter()
                    .map(|field| Column::plain(field.name(), field.data_type().clone(), nullable(field)))
                    .collect()
            }
            other => vec![Column::plain("f0", other.clone(), element.is_nullable())],
        }),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) if fields.len() == 2 => Some(vec![
                Column::plain("KEY", fields[0].data_type().clone(), false),
                Column::plain("VALUE", fields[1].data_type().clone(), fields[1].is_nullable()),
            ]),
            _ => None,
        },
        _ => None,
    }
}

/// Applies the alias `AS t (a, b)`. If there is only one unnamed column, `AS x` names it too.
fn name(found: &mut [Column], alias: Option<&TableAlias>, what: &str, at: Location) -> Result<()> {
    let Some(TableAlias { explicit: _, name, columns, at: other }) = alias else { return Ok(()) };
    refuse_if(other.is_some(), name.span.start, "AT in an alias", "Remove it.")?;
    if columns.is_empty() {
        if let [only] = found
            && only.name == "f0"
        {
            only.name.clone_from(&name.value);
        }
        return Ok(());
    }
    if columns.len() != found.len() {
        let message =
            format!("{} specified for the {} of {what}", plural(columns.len(), "name"), plural(found.len(), "column"));
        return Err(invalid(start(name.span, at), message).with_hint(format!(
            "Its columns are {}.",
            found.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ")
        )));
    }
    for (column, named) in found.iter_mut().zip(columns) {
        column.name.clone_from(&named.name.value);
    }
    Ok(())
}

/// Unnests an array of rows into a relation with the columns `found`.
pub(crate) fn rows_of(input: Arc<Rel>, array: Expr, found: Vec<Column>) -> Arc<Rel> {
    let first = input.columns.len();
    let mut columns = passed_on(&input.columns);
    columns.extend(found.iter().cloned());
    columns.push(Column::plain("ORDINALITY", DataType::Int32, false));
    let each = Correlate::Unnest { array, outer: false, condition: None };
    let rel = Arc::new(Rel { kind: Kind::Correlate { input, each }, columns });
    let exprs = (first..first + found.len()).map(column).collect();
    Arc::new(Rel { kind: Kind::Calc { input: rel, predicate: None, exprs }, columns: found })
}
