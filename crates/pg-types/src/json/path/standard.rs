//! The SQL/JSON query functions `JSON_EXISTS`, `JSON_QUERY` and `JSON_VALUE`.

use std::sync::Arc;

use super::evaluate;
use crate::json::conversion::from_json;
use crate::json::value::Json;
use crate::params::{JSONB, JSONPATH};
use crate::{Body, Call, Datum, Function, Modifier, Param, Result, SqlState, Type, cast, io};

const MORE_THAN_ONE_ITEM: SqlState = SqlState("22034");
const NO_ITEM: SqlState = SqlState("22035");
const SCALAR_REQUIRED: SqlState = SqlState("2203F");

/// What a query function makes of the items that its path selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// Whether there is an item.
    Exists,
    /// The only item, which is a scalar, as an SQL value.
    Scalar,
    /// The only item, as JSON.
    Item,
    /// The only item, as JSON, or the content of a string.
    UnquotedItem,
    /// An array of the items.
    Array,
    /// The only item, or an array of several.
    ItemOrArray,
}

/// A query function with its clauses.
#[derive(Clone, Copy, Debug)]
pub struct QueryFunction {
    /// The kind of the result.
    pub selection: Selection,
    /// The modifier of the result's type.
    pub modifier: Option<Modifier>,
    /// Whether the call has `ERROR ON EMPTY`.
    pub fails_if_empty: bool,
    /// Whether the call has `ERROR ON ERROR`.
    pub fails_on_error: bool,
}

impl QueryFunction {
    /// Returns the function. Its arguments are the document, the path, an object of the variables, and the results
    /// `ON EMPTY` and `ON ERROR`.
    pub fn function(self) -> Arc<Function> {
        let parameters = [JSONB, JSONPATH, JSONB, Param::Any, Param::Any];
        let body = Body::Scalar(Arc::new(move |call| self.call(call)));
        Arc::new(Function { is_strict: false, ..Function::new(&format!("{self:?}"), &parameters, Param::Any, body) })
    }

    fn call(self, call: &Call<'_>) -> Result<Datum> {
        if call.get(0).is_null() || call.get(1).is_null() {
            return Ok(Datum::Null);
        }
        let evaluation = evaluate(call, self.selection == Selection::Exists)?;
        let result = match evaluation.error {
            _ if self.selection == Selection::Exists => evaluation.exists().map(Datum::from),
            Some(error) => Err(error),
            None if !evaluation.items.is_empty() => self.convert(evaluation.items, call),
            None if self.fails_if_empty => return Err(NO_ITEM.error("no SQL/JSON item found for specified path")),
            None => Ok(call.get(3).clone()),
        };
        match result {
            Err(error) if !self.fails_on_error && error.state().0.starts_with("22") => Ok(call.get(4).clone()),
            result => result,
        }
    }

    fn convert(self, items: Vec<Json>, call: &Call<'_>) -> Result<Datum> {
        let target = call.result_type;
        let input = |text: &str| io::input(text, target, call.context);
        let is_json = [Type::JSON, Type::JSONB].contains(target);
        let value = match (self.selection, items.as_slice()) {
            (Selection::Array, _) | (Selection::ItemOrArray, [_, _, ..]) => {
                let array = Json::Array(items.into());
                array.clone().into_checked_datum()?;
                from_json(&array, target, call.context)
            }
            (Selection::Scalar, [Json::Null]) => Ok(Datum::Null),
            (Selection::Scalar, [Json::Array(_) | Json::Object(_)]) => {
                Err(SCALAR_REQUIRED.error("JSON path expression in JSON_VALUE must return single scalar item"))
            }
            (Selection::Scalar, [Json::Bool(value)]) if !is_json => input(if *value { "t" } else { "f" }),
            (Selection::Scalar, [Json::String(text)]) if !is_json => input(text),
            (Selection::UnquotedItem, [Json::String(text)]) => input(text),
            (_, [item]) => from_json(item, target, call.context),
            _ => Err(MORE_THAN_ONE_ITEM
                .error("JSON path expression must return single item")
                .with_hint("Use JSON_QUERY with the WITH WRAPPER clause to get an array of the items.")),
        }?;
        self.modifier.map(|modifier| cast::assign_modifier(&value, target, modifier)).unwrap_or(Ok(value))
    }
}
