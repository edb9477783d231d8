//! Binds the functions in `FROM`.

use std::mem;
use std::sync::Arc;

use sqlparser::ast::{self, Expr as Syntax, FunctionArg, FunctionArgExpr, TableAlias};
use weir_pg_types::time::Interval;
use weir_pg_types::{Category, Error, Field, Modifier, Result, SqlState, Type};

use super::call::function_name;
use super::from::Source;
use super::query::Rows;
use super::scope::{Clause, Column, Item, Role};
use super::type_name::TypeName;
use super::{Binder, build, intrinsics};
use crate::plan::{ColumnId, Expr, ExprKind, FunctionCall, Relation};
use crate::syntax::{self, Form, name_parts, plain_arguments};

/// Returns the calls that an item evaluates side by side. `unnest(a, b)` stands for `unnest(a)` and `unnest(b)`.
fn calls_of(function: &ast::Function) -> Result<Vec<ast::Function>> {
    if let Some((Form::RowsFrom, operands)) = Form::of(function) {
        let calls = operands.into_iter().map(|operand| match operand {
            Syntax::Function(function) => calls_of(function),
            other => Err(SqlState::SYNTAX_ERROR.error(format!("syntax error: {other} in ROWS FROM is not a call"))),
        });
        return Ok(calls.collect::<Result<Vec<_>>>()?.concat());
    }
    let unnest = |array: &Syntax| {
        syntax::function(function.name.clone(), vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(array.clone()))])
    };
    Ok(match plain_arguments(function) {
        Some(arrays) if arrays.len() > 1 && function_name(&function.name)? == "unnest" => {
            arrays.into_iter().map(unnest).collect()
        }
        Some(bounds) if function_name(&function.name)? == "range" => vec![series_before(&bounds)?],
        _ => vec![function.clone()],
    })
}

/// As an extension, `range([start,] stop [, step])` is a series of integers that excludes `stop`.
fn series_before(bounds: &[&Syntax]) -> Result<ast::Function> {
    let number = |digits: &str| Syntax::value(ast::Value::Number(digits.to_owned(), false));
    let (start, stop, step) = match *bounds {
        [stop] => (number("0"), stop, number("1")),
        [start, stop] => (start.clone(), stop, number("1")),
        [start, stop, step] => (start.clone(), stop, step.clone()),
        _ => return Err(SqlState::UNDEFINED_FUNCTION.error("function range takes one to three arguments")),
    };
    let direction = syntax::call("int8", vec![syntax::call("sign", vec![step.clone()])]);
    let last = Syntax::BinaryOp {
        left: Box::new(stop.clone()),
        op: ast::BinaryOperator::Custom("-".to_owned()),
        right: Box::new(direction),
    };
    let arguments = [start, last, step].map(|argument| FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)));
    Ok(syntax::function(ast::Ident::new("generate_series").into(), arguments.into()))
}

impl Binder<'_> {
    pub(super) fn table_function(
        &mut self,
        function: &ast::Function,
        has_ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> Result<Source> {
        let name = function_name(&function.name)?;
        if matches!(name.as_str(), "tumble" | "hop" | "cumulate") && !has_ordinality {
            return self.time_windows(&name, function, alias);
        }
        let functions = calls_of(function)?;
        let own_name =
            |function: &ast::Function| Arc::<str>::from(name_parts(&function.name).pop().unwrap_or_default());
        // The alias is empty in `function() AS (column type)`.
        let given_name = alias.map(|alias| alias.name.value.as_str()).filter(|name| !name.is_empty()).map(Arc::from);
        let definitions = alias.filter(|alias| alias.columns.iter().any(|column| column.data_type.is_some()));
        let mut calls = Vec::new();
        let mut columns = Vec::new();
        let mut is_scalar = functions.len() == 1 && !has_ordinality;
        for function in &functions {
            let (id, call) = self.table_call(function)?;
            if let Some(definitions) = definitions.filter(|_| functions.len() == 1) {
                columns = self.defined_columns(id, definitions)?;
                is_scalar = false;
            } else if let Type::Record(fields) = &self.columns[id.0].data_type {
                if fields.is_empty() {
                    return Err(SqlState::SYNTAX_ERROR
                        .error("a column definition list is required for functions returning \"record\""));
                }
                columns.extend(self.fields(self.reference(id))?);
                is_scalar = false;
            } else {
                let output_name = call.function.columns.first().map(|(name, _)| Arc::from(*name));
                let name = output_name
                    .or(given_name.clone().filter(|_| functions.len() == 1))
                    .unwrap_or_else(|| own_name(function));
                columns.push(Column { name, value: self.reference(id) });
            }
            calls.push((id, call));
        }
        let ordinality = has_ordinality.then(|| self.new_column(&Type::INT8, Role::Internal));
        columns.extend(ordinality.map(|id| Column { name: "ordinality".into(), value: self.reference(id) }));
        let relation = Relation::ProjectSet { input: Box::new(build::single_row()), calls, ordinality };
        let Rows { relation, columns } = self.store(relation, columns);
        let item = Item { name: given_name.or(functions.first().map(own_name)), columns, is_scalar, ..Item::default() };
        self.source(relation, item, alias.filter(|_| definitions.is_none() || functions.len() > 1))
    }

    /// Gives a column to each value that is not one yet.
    fn store(&mut self, input: Relation, mut columns: Vec<Column>) -> Rows {
        let mut projected = Vec::new();
        for column in columns.iter_mut().filter(|column| build::column_id(&column.value).is_none()) {
            let (id, reference) = self.column_for(&column.value);
            projected.push((id, mem::replace(&mut column.value, reference)));
        }
        Rows { relation: build::project(input, projected), columns }
    }

    /// Binds the call of any function, and returns it with a column for its results.
    fn table_call(&mut self, function: &ast::Function) -> Result<(ColumnId, FunctionCall)> {
        let enclosing = mem::replace(&mut self.level.clause, Clause::FromFunction);
        let value = self.function(function)?;
        self.level.clause = enclosing;
        let id = self.new_column(&value.data_type, Role::Internal);
        let call = match (self.level.set_calls.pop(), value.kind) {
            (Some((result, call)), ExprKind::Column(used)) if used == result && self.level.set_calls.is_empty() => call,
            (Some(_), _) => {
                return Err(
                    SqlState::FEATURE_NOT_SUPPORTED.error("set-returning functions must appear at top level of FROM")
                );
            }
            (None, ExprKind::Call(call)) => call,
            (None, kind) => FunctionCall { function: intrinsics::identity(), arguments: vec![Expr { kind, ..value }] },
        };
        Ok((id, call))
    }

    /// Gives the anonymous records in a column the fields that an alias defines, and returns those.
    fn defined_columns(&mut self, records: ColumnId, alias: &TableAlias) -> Result<Vec<Column>> {
        if !matches!(&self.columns[records.0].data_type, Type::Record(fields) if fields.is_empty()) {
            return Err(SqlState::SYNTAX_ERROR
                .error("a column definition list is only allowed for functions returning \"record\""));
        }
        let mut fields = Vec::new();
        let mut modifiers = Vec::new();
        for column in &alias.columns {
            let untyped = || SqlState::SYNTAX_ERROR.error(format!("syntax error: column {} needs a type", column.name));
            let data_type = syntax::normalize_type(column.data_type.as_ref().ok_or_else(untyped)?)?;
            let TypeName { data_type, modifier, .. } = TypeName::resolve(&data_type)?;
            fields.push(Field { name: column.name.value.as_str().into(), data_type });
            modifiers.push(modifier);
        }
        self.columns[records.0].data_type = Type::Record(fields.into());
        let columns = self.fields(self.reference(records))?;
        let constrain = |(column, modifier): (Column, _)| {
            Ok(Column { value: self.assign(column.value.clone(), &column.value.data_type, modifier)?, ..column })
        };
        columns.into_iter().zip(modifiers).map(constrain).collect()
    }

    /// As an extension, binds Flink's `TUMBLE`, `HOP` and `CUMULATE`, which repeat each row for each of its windows.
    fn time_windows(&mut self, name: &str, function: &ast::Function, alias: Option<&TableAlias>) -> Result<Source> {
        let misuse = || {
            let lengths = if name == "tumble" { "size" } else { "step, size" };
            Error::unsupported(format!("this call of {name}"))
                .with_hint(format!("Write {name}(TABLE name, DESCRIPTOR(timestamp column), {lengths} [, offset])."))
        };
        let arguments = plain_arguments(function).ok_or_else(misuse)?;
        let [Syntax::Subquery(query), Syntax::Function(descriptor), intervals @ ..] = arguments.as_slice() else {
            return Err(misuse());
        };
        let described = plain_arguments(descriptor).filter(|_| descriptor.name.to_string() == "descriptor");
        let Some([Syntax::Identifier(time)]) = described.as_deref() else { return Err(misuse()) };
        let rows = self.query(query)?;
        let Rows { relation, mut columns } = self.resolve_unknown_columns(rows)?;
        let time = columns.iter().find(|column| *column.name == time.value).map(|column| column.value.clone());
        let time = time.filter(|time| time.data_type.category() == Category::DateTime).ok_or_else(misuse)?;
        let time_type = time.data_type.clone();
        let mut arguments = vec![self.coerce(time, &Type::TIMESTAMP)?];
        let repeated = intervals.first().filter(|_| name == "tumble");
        for interval in repeated.into_iter().chain(intervals) {
            let interval = self.expr(interval)?;
            arguments.push(self.require(interval, &Type::INTERVAL, name)?);
        }
        match arguments.len() {
            3 => arguments.push(build::constant(Interval::default(), Type::INTERVAL)),
            4 => {}
            _ => return Err(misuse()),
        }
        let bounds = ["window_start", "window_end", "window_time"]
            .map(|name| Field { name: name.into(), data_type: Type::TIMESTAMP });
        let id = self.new_column(&Type::Record(bounds.into()), Role::Internal);
        for (bound, data_type) in
            self.fields(self.reference(id))?.into_iter().zip([Type::TIMESTAMP, Type::TIMESTAMP, time_type])
        {
            columns.push(Column { value: self.cast(bound.value, &data_type, Some(Modifier::Precision(3)))?, ..bound });
        }
        let call = FunctionCall { function: intrinsics::time_windows(name == "cumulate"), arguments };
        let relation = Relation::ProjectSet { input: Box::new(relation), calls: vec![(id, call)], ordinality: None };
        let Rows { relation, columns } = self.store(relation, columns);
        self.source(relation, Item { columns, ..Item::default() }, alias)
    }
}
