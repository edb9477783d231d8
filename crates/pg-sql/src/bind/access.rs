//! Binds the constructors of rows and arrays, and the access to their parts.

use std::sync::Arc;

use sqlparser::ast::{AccessExpr, Expr as Syntax, Subscript};
use weir_pg_types::{Category, Error, Result, Scalar, SqlState, Type, arrays};

use super::coerce::{common_modifier, is_unknown};
use super::scope::{Column, identifiers, record};
use super::select::check_width;
use super::{Binder, build, intrinsics};
use crate::plan::{Expr, ExprKind};

const DIMENSIONS_MAX: usize = 6;

impl Binder<'_> {
    /// Returns the columns that an expression stands for in a list, if it is `item.*` or `(row).*`.
    pub(super) fn expansion(&mut self, expr: &Syntax) -> Result<Option<Vec<Column>>> {
        match expr {
            Syntax::QualifiedWildcard(name, _) => self.item_columns(&identifiers(name)).map(Some),
            Syntax::CompoundFieldAccess { root, access_chain } => match access_chain.as_slice() {
                [accesses @ .., AccessExpr::Dot(Syntax::Wildcard(_))] => {
                    let row = self.access(root, accesses)?;
                    self.fields(row).map(Some)
                }
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }

    /// Binds the values of a row constructor. Its literals still have the type `unknown`.
    pub(super) fn row_values(&mut self, fields: &[Syntax]) -> Result<Vec<Expr>> {
        let mut values = Vec::new();
        for field in fields {
            match self.expansion(field)? {
                Some(columns) => values.extend(columns.into_iter().map(|column| column.value)),
                None => values.push(self.expr(field)?),
            }
            check_width(values.len())?;
        }
        Ok(values)
    }

    pub(super) fn row(&mut self, fields: &[Syntax]) -> Result<Expr> {
        let values = self.row_values(fields)?;
        self.row_of(values)
    }

    pub(super) fn row_of(&mut self, values: Vec<Expr>) -> Result<Expr> {
        let column =
            |(index, value)| Ok(Column { name: format!("f{}", index + 1).into(), value: self.resolve_unknown(value)? });
        values.into_iter().enumerate().map(column).collect::<Result<_>>().map(record)
    }

    pub(super) fn fields(&mut self, row: Expr) -> Result<Vec<Column>> {
        let Type::Record(fields) = &row.data_type else {
            return Err(SqlState::WRONG_OBJECT_TYPE.error(format!("type {} is not composite", row.data_type)));
        };
        self.count_expressions(fields.len() * build::node_count(&row))?;
        let columns = fields.iter().enumerate().map(|(position, field)| Column {
            name: Arc::clone(&field.name),
            value: field_at(row.clone(), position, &field.data_type),
        });
        Ok(columns.collect())
    }

    pub(super) fn field(&self, row: Expr, name: &str) -> Result<Expr> {
        let Type::Record(fields) = row.data_type.clone() else {
            let message =
                format!("column notation .{name} applied to type {}, which is not a composite type", row.data_type);
            return Err(SqlState::WRONG_OBJECT_TYPE.error(message));
        };
        // As an extension, the field of a ROW column is found in any case, because only the names of columns keep
        // theirs.
        let exact = fields.iter().position(|field| *field.name == *name);
        match exact.or_else(|| fields.iter().position(|field| field.name.eq_ignore_ascii_case(name))) {
            Some(position) => Ok(field_at(row, position, &fields[position].data_type)),
            None => {
                Err(SqlState::UNDEFINED_COLUMN
                    .error(format!("could not identify column \"{name}\" in record data type")))
            }
        }
    }

    /// Binds `ARRAY[…]`. A cast around it gives the type of its elements.
    pub(super) fn array(&mut self, elements: &[Syntax], target: Option<&Type>) -> Result<Expr> {
        let element = |element: &Syntax| match element {
            Syntax::Array(inner) => self.array(&inner.elem, target),
            other => self.expr(other),
        };
        let elements = elements.iter().map(element).collect::<Result<Vec<_>>>()?;
        let is_nested = elements.iter().any(|element| matches!(element.data_type, Type::Array(_)));
        let (elements, data_type) = match target {
            Some(target) => {
                let target = if is_nested { Type::array(target.clone()) } else { target.clone() };
                (elements.into_iter().map(|element| self.coerce(element, &target)).collect::<Result<_>>()?, target)
            }
            None if elements.is_empty() => {
                let error = SqlState::INDETERMINATE_DATATYPE.error("cannot determine type of empty array");
                return Err(error.with_hint("Cast it to the desired type, as in ARRAY[]::integer[]."));
            }
            None => self.unify("ARRAY", elements)?,
        };
        let modifier = common_modifier(&elements);
        Ok(match is_nested {
            true => Expr { modifier, ..build::call(arrays::stack(), elements, data_type) },
            false => Expr { kind: ExprKind::Array(elements), data_type: Type::array(data_type), modifier },
        })
    }

    pub(super) fn access(&mut self, root: &Syntax, mut accesses: &[AccessExpr]) -> Result<Expr> {
        let mut value = self.expr(root)?;
        while let Some(access) = accesses.first() {
            let (result, length) = match access {
                AccessExpr::Dot(Syntax::Identifier(name)) => (self.field(value, &name.value)?, 1),
                AccessExpr::Dot(_) => return Err(Error::unsupported("row expansion via \"*\" in this place")),
                AccessExpr::Subscript(_) => {
                    let subscripts = accesses.iter().map_while(|access| match access {
                        AccessExpr::Subscript(subscript) => Some(subscript),
                        AccessExpr::Dot(_) => None,
                    });
                    self.subscripts(value, &subscripts.collect::<Vec<_>>())?
                }
            };
            value = result;
            accesses = &accesses[length..];
        }
        Ok(value)
    }

    /// Applies the first subscripts to a value, and returns the result and their number.
    fn subscripts(&mut self, value: Expr, subscripts: &[&Subscript]) -> Result<(Expr, usize)> {
        let result = match (value.data_type.clone(), subscripts) {
            (Type::Map(key_type, value_type), [Subscript::Index { index }, ..]) => {
                let key = self.expr(index)?;
                let key = self.require(key, &key_type, "a map subscript")?;
                build::call(arrays::map_value(), vec![value, key], Type::clone(&value_type))
            }
            (data_type, [Subscript::Index { index }, ..]) if data_type == Type::JSONB => {
                self.json_subscript(value, index)?
            }
            (Type::Scalar(Scalar::Name), [Subscript::Index { index }, ..]) => {
                let position = self.expr(index)?;
                let position = self.require(position, &Type::INT4, "an array subscript")?;
                build::call(intrinsics::name_byte(), vec![value, position], Scalar::Char.into())
            }
            // As an extension, a string selects the field of a ROW column.
            (Type::Record(_), [Subscript::Index { index }, ..]) if let Some(name) = self.string_literal(index)? => {
                self.field(value, &name)?
            }
            (data_type, _) => {
                let Some(element) = data_type.element() else {
                    let message = format!("cannot subscript type {data_type} in this way");
                    return Err(SqlState::DATATYPE_MISMATCH.error(message));
                };
                // The elements of a column's nested array take the further subscripts.
                let is_nested = matches!(element, Type::Array(_) | Type::Map(..) | Type::Record(_));
                let length = if is_nested { 1 } else { subscripts.len() };
                return Ok((self.array_subscripts(value, element, &subscripts[..length])?, length));
            }
        };
        Ok((result, 1))
    }

    fn string_literal(&mut self, expr: &Syntax) -> Result<Option<String>> {
        let ExprKind::Constant(value) = self.expr(expr)?.kind else { return Ok(None) };
        Ok(value.as_text().map(str::to_owned))
    }

    /// A subscript of `jsonb` is a step of a path, so a string can select an element, and a number can select a field.
    fn json_subscript(&mut self, json: Expr, index: &Syntax) -> Result<Expr> {
        let index = self.expr(index)?;
        let is_integer = [Type::INT2, Type::INT4].contains(&index.data_type);
        if !is_integer && !is_unknown(&index) && index.data_type.category() != Category::String {
            let error =
                SqlState::DATATYPE_MISMATCH.error(format!("subscript type {} is not supported", index.data_type));
            return Err(error.with_hint("A subscript of jsonb must be an integer or a string."));
        }
        let path = build::typed(ExprKind::Array(vec![self.coerce(index, &Type::TEXT)?]), Type::array(Type::TEXT));
        self.operator("#>", json, path)
    }

    fn array_subscripts(&mut self, array: Expr, element: &Type, subscripts: &[&Subscript]) -> Result<Expr> {
        if subscripts.len() > DIMENSIONS_MAX {
            let message = format!("number of array dimensions exceeds the maximum allowed ({DIMENSIONS_MAX})");
            return Err(SqlState::PROGRAM_LIMIT_EXCEEDED.error(message));
        }
        let is_slice = subscripts.iter().any(|subscript| matches!(subscript, Subscript::Slice { .. }));
        let modifier = array.modifier;
        let mut arguments = vec![array];
        let mut push = |bound: Option<&Syntax>, default: i32| -> Result<()> {
            let bound = bound.map_or(Ok(build::constant(default, Type::INT4)), |bound| self.expr(bound))?;
            arguments.push(self.require(bound, &Type::INT4, "an array subscript")?);
            Ok(())
        };
        for subscript in subscripts {
            let (lower, default, upper) = match subscript {
                Subscript::Index { index } => (None, 1, Some(index)),
                Subscript::Slice { lower_bound, upper_bound, .. } => {
                    (lower_bound.as_ref(), i32::MIN, upper_bound.as_ref())
                }
            };
            if is_slice {
                push(lower, default)?;
            }
            push(upper, i32::MAX)?;
        }
        let call = match is_slice {
            true => build::call(arrays::slice(), arguments, Type::array(element.clone())),
            false => build::call(arrays::element(), arguments, element.clone()),
        };
        Ok(Expr { modifier, ..call })
    }
}

fn field_at(row: Expr, position: usize, data_type: &Type) -> Expr {
    match row.kind {
        ExprKind::Record(mut fields) => fields.swap_remove(position),
        _ => build::typed(ExprKind::Field(Box::new(row), position), data_type.clone()),
    }
}
