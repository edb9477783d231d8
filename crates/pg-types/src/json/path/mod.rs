//! The SQL/JSON path language. A `jsonpath` is held as its canonical text.

mod evaluation;
mod standard;
mod syntax;
mod tree;

use std::cell::RefCell;
use std::rc::Rc;

use evaluation::{Evaluation, SINGLETON_REQUIRED};
pub use standard::{QueryFunction, Selection};
use tree::Path;

use super::conversion::{JSONB_CODEC, versioned_text};
use super::{Json, invalid_argument};
use crate::params::{BOOL, JSONB, JSONPATH};
use crate::{Call, Codec, Datum, Registry, Result, Scalar, Values};

const CACHED_PATHS_MAX: usize = 8;

pub(super) fn register(registry: &mut Registry) {
    let codec =
        Codec { input: |text, _| normalize(text), receive: |bytes| normalize(versioned_text(bytes)?), ..JSONB_CODEC };
    registry.add_codec(Scalar::JsonPath, codec);
    registry.scalar("@?", &[JSONB, JSONPATH], BOOL, exists);
    registry.scalar("@@", &[JSONB, JSONPATH], BOOL, matches);
    let parameters = [JSONB, JSONPATH, JSONB, BOOL];
    let names = &["target", "path", "vars", "silent"];
    let defaults = &["{}", "false"];
    let first = |call: &Call<'_>| Ok(query(call)?.into_iter().next().into());
    let array = |call: &Call<'_>| Json::Array(query(call)?.into()).into_checked_datum();
    let rows = |call: &Call<'_>| Ok(Box::new(query(call)?.into_iter().map(|item| Ok(item.into()))) as Values);
    registry.scalar("jsonb_path_exists", &parameters, BOOL, exists).with_names(names, defaults);
    registry.scalar("jsonb_path_match", &parameters, BOOL, matches).with_names(names, defaults);
    registry.scalar("jsonb_path_query_first", &parameters, JSONB, first).with_names(names, defaults);
    registry.scalar("jsonb_path_query_array", &parameters, JSONB, array).with_names(names, defaults);
    registry.set("jsonb_path_query", &parameters, JSONB, rows).with_names(names, defaults);
}

fn normalize(text: &str) -> Result<Datum> {
    Ok(syntax::parse(text)?.to_string().into())
}

/// Returns a path that this thread has used recently, or parses it.
fn cached(text: &str) -> Result<Rc<Path>> {
    thread_local! {
        static RECENT: RefCell<Vec<(String, Rc<Path>)>> = const { RefCell::new(Vec::new()) };
    }
    RECENT.with_borrow_mut(|recent| {
        if let Some((_, path)) = recent.iter().find(|(source, _)| source == text) {
            return Ok(Rc::clone(path));
        }
        let path = Rc::new(syntax::parse(text)?);
        recent.insert(0, (text.to_owned(), Rc::clone(&path)));
        recent.truncate(CACHED_PATHS_MAX);
        Ok(path)
    })
}

/// Returns whether errors in the data are suppressed, as they always are by the operators.
fn is_silent(call: &Call<'_>) -> bool {
    !matches!(call.get(3), Datum::Bool(false))
}

/// Returns the evaluation of a call's path over its document.
fn evaluate(call: &Call<'_>, is_probe: bool) -> Result<Evaluation> {
    let variables = match call.get(2) {
        Datum::Jsonb(variables) if matches!(**variables, Json::Object(_)) => Some(&**variables),
        Datum::Jsonb(_) => return Err(invalid_argument("\"vars\" argument is not an object")),
        _ => None,
    };
    evaluation::evaluate(&*cached(call.text(1)?)?, call.jsonb(0)?, variables, is_probe)
}

fn query(call: &Call<'_>) -> Result<Vec<Json>> {
    let evaluation = evaluate(call, false)?;
    evaluation.error.filter(|_| !is_silent(call)).map_or(Ok(evaluation.items), Err)
}

fn exists(call: &Call<'_>) -> Result<Datum> {
    match evaluate(call, true)?.exists() {
        Err(_) if is_silent(call) => Ok(Datum::Null),
        result => result.map(Datum::from),
    }
}

fn matches(call: &Call<'_>) -> Result<Datum> {
    match query(call)?[..] {
        [Json::Bool(value)] => Ok(value.into()),
        [Json::Null] => Ok(Datum::Null),
        _ if is_silent(call) => Ok(Datum::Null),
        _ => Err(SINGLETON_REQUIRED.error("single boolean result is expected")),
    }
}
