//! Binds JSON functions. [`crate::syntax::clauses`] has already rewritten their clauses as arguments.

use arrow::datatypes::{DataType, Field};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned};
use weir_functions::types;
use weir_types::Result;

use super::context::{Context, Value};
use crate::error::{invalid, start, unsupported};
use crate::syntax::data_type;

impl Context<'_> {
    /// Binds a call to a JSON function. Returns `None` for other functions.
    pub(super) fn json(self, name: &str, args: &[&ast::Expr]) -> Result<Option<Value>> {
        let value = match (name, args) {
            ("$JSON_VALUE", [text, path, returned, empty, empty_default, error, error_default]) => {
                let target = self.returned(returned, &[DataType::Boolean, DataType::Int32, DataType::Float64])?;
                let mut exprs = self.document(text, path)?;
                exprs.extend([
                    null_of(&target)?,
                    self.bind(empty)?.expr,
                    self.default(empty_default, &target)?,
                    self.bind(error)?.expr,
                    self.default(error_default, &target)?,
                ]);
                Value::new(self.udf("$json_scalar", exprs)?, target, true)
            }
            ("$JSON_QUERY", [text, path, returned, wrapper, empty, error]) => {
                let texts = DataType::List(Field::new("element", DataType::Utf8, true).into());
                let target = self.returned(returned, std::slice::from_ref(&texts))?;
                let mut exprs = self.document(text, path)?;
                exprs.push(null_of(&target)?);
                exprs.extend([self.bind(wrapper)?.expr, self.bind(empty)?.expr, self.bind(error)?.expr]);
                Value::new(self.udf("$json_query", exprs)?, target, true)
            }
            ("$JSON_EXISTS", [text, path, error]) => {
                let mut exprs = self.document(text, path)?;
                exprs.push(self.bind(error)?.expr);
                Value::new(self.udf("$json_exists", exprs)?, DataType::Boolean, true)
            }
            ("$JSON_OBJECT", [nulls, members @ ..]) => self.constructed("$json_members", nulls, members, 2)?,
            ("$JSON_ARRAY", [nulls, elements @ ..]) => self.constructed("$json_elements", nulls, elements, 1)?,
            // Serialize a value as JSON, unless it is already the output of a JSON constructor.
            ("$JSON_TEXT", [value]) if makes_json(value) => self.bind(value)?,
            ("$JSON_TEXT" | "JSON_STRING", [value]) => match self.bind(value)? {
                null if null.data_type == DataType::Null => self.cast(null, &DataType::Utf8)?,
                value => self.call("$json_text", vec![value])?,
            },
            _ => return Ok(None),
        };
        Ok(Some(value))
    }

    /// Binds the document and path arguments. A literal path is also validated.
    fn document(self, text: &ast::Expr, path: &ast::Expr) -> Result<Vec<Expr>> {
        let mut exprs = Vec::with_capacity(7);
        for (part, what) in [(text, "a document"), (path, "a path")] {
            let value = self.bind(part)?;
            let at = start(part.span(), self.at);
            if !matches!(value.data_type, DataType::Utf8 | DataType::Null) {
                let found = value.type_name();
                return Err(invalid(at, format!("a JSON function requires {what} of type STRING, not {found}")));
            }
            exprs.push(self.cast(value, &DataType::Utf8)?.expr);
        }
        if let Some(Expr::Literal(ScalarValue::Utf8(Some(text)), _)) = exprs.last()
            && let Err(error) = weir_functions::check_json_path(text)
        {
            return Err(invalid(start(path.span(), self.at), plain(&error))
                .with_hint("Example paths: '$.a.b[0]', '$[''a key'']', 'lax $.list[*].name'."));
        }
        Ok(exprs)
    }

    /// Returns the `RETURNING` type, which must be STRING or one of `others`.
    fn returned(self, returned: &ast::Expr, others: &[DataType]) -> Result<DataType> {
        let ast::Expr::Cast { data_type, .. } = returned else {
            return Err(invalid(self.at, "RETURNING requires a type"));
        };
        let target = data_type::cast_type(data_type, self.at)?.data_type;
        if target == DataType::Utf8 || others.contains(&target) {
            return Ok(target);
        }
        let names: Vec<String> = others.iter().map(types::name).collect();
        Err(unsupported(
            self.at,
            format!("RETURNING {}", types::name(&target)),
            format!("Supported types are STRING, {}; CAST the result.", names.join(", ")),
        ))
    }

    /// Binds `DEFAULT x` and casts it to the return type. For STRING, numbers and BOOLEANs are formatted as in JSON.
    fn default(self, default: &ast::Expr, target: &DataType) -> Result<Expr> {
        let value = self.bind(default)?;
        let value = match (&value.data_type, target) {
            (DataType::Null | DataType::Utf8, DataType::Utf8) => value,
            (_, DataType::Utf8) => self.call("json_string", vec![value])?,
            _ => value,
        };
        if !types::casts_implicitly(&value.data_type, target) {
            let message = format!("the default is {}, not {}", value.type_name(), types::name(target));
            return Err(invalid(start(default.span(), self.at), message));
        }
        Ok(self.cast(value, target)?.expr)
    }

    /// Binds JSON_OBJECT or JSON_ARRAY. Each member is tagged as either a SQL value or JSON from a nested constructor.
    fn constructed(self, name: &str, nulls: &ast::Expr, parts: &[&ast::Expr], width: usize) -> Result<Value> {
        let mut exprs = vec![self.bind(nulls)?.expr];
        for member in parts.chunks(width) {
            let [keys @ .., part] = member else { continue };
            for key in keys {
                let value = self.bind(key)?;
                if !matches!(value.as_literal(), Some(ScalarValue::Utf8(Some(_)))) {
                    return Err(invalid(start(key.span(), self.at), "a key of JSON_OBJECT must be a string literal"));
                }
                exprs.push(value.expr);
            }
            if let Some(document) = document(part) {
                exprs.extend([self.call("$json_document", vec![self.bind(document)?])?.expr, lit("JSON")]);
                continue;
            }
            let value = self.bind(part)?;
            let value = if value.data_type == DataType::Null { self.cast(value, &DataType::Utf8)? } else { value };
            exprs.extend([value.expr, lit(if makes_json(part) { "JSON" } else { "SQL" })]);
        }
        Ok(Value::new(self.udf(name, exprs)?, DataType::Utf8, false))
    }
}

/// Returns the argument if `expr` is a call of the form `JSON(string)`.
fn document(expr: &ast::Expr) -> Option<&ast::Expr> {
    let ast::Expr::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. }) = expr else {
        return None;
    };
    match list.args.as_slice() {
        [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(text))]
            if name.to_string().eq_ignore_ascii_case("JSON") =>
        {
            Some(text)
        }
        _ => None,
    }
}

fn makes_json(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => makes_json(inner),
        ast::Expr::Function(function) => ["$json_object", "$json_array"].contains(&function.name.to_string().as_str()),
        _ => false,
    }
}

fn null_of(target: &DataType) -> Result<Expr> {
    Ok(Expr::Literal(ScalarValue::try_from(target).map_err(crate::relations::internal)?, None))
}

/// Returns the message of a function's error without DataFusion's prefix.
pub(super) fn plain(error: &datafusion::error::DataFusionError) -> String {
    let text = error.strip_backtrace();
    text.strip_prefix("Execution error: ").unwrap_or(&text).to_owned()
}
