//! Restores the standard syntax of the SQL/JSON functions, whose clauses the parser has turned into arguments.

use sqlparser::ast::{self, DataType, Expr};

use crate::syntax::clauses::arguments;

/// The names that the parser gives to the calls.
pub(super) const FUNCTIONS: [&str; 6] =
    ["$is_json", "$json_array", "$json_exists", "$json_object", "$json_query", "$json_value"];

/// Returns the text of an expression, if it is a call of one of the [`FUNCTIONS`].
pub(super) fn standard_text(expr: &Expr) -> Option<String> {
    let Expr::Function(call) = expr else { return None };
    let name = call.name.to_string();
    let clauses = match (name.as_str(), arguments(call).as_slice()) {
        ("$is_json", [document, kind]) => return Some(format!("(({document}) IS JSON {})", words(kind)?)),
        ("$json_array", [on_null, elements @ ..]) => {
            list(elements.iter().map(ToString::to_string).collect(), words(on_null)?)
        }
        ("$json_object", [on_null, members @ ..]) => {
            let members = members.as_chunks().0.iter().map(|[key, value]| format!("{key} VALUE {value}"));
            list(members.collect(), words(on_null)?)
        }
        ("$json_exists", [document, path, on_error]) => format!("{document}, {path} {} ON ERROR", words(on_error)?),
        ("$json_query", [document, path, returned, wrapper, on_empty, on_error]) => {
            let with = if words(wrapper)? == "WITHOUT" { "" } else { "WITH" };
            let behaviors = format!("{} ON EMPTY {} ON ERROR", words(on_empty)?, words(on_error)?);
            format!("{document}, {path} {} {with} {} WRAPPER {behaviors}", returning(returned)?, words(wrapper)?)
        }
        ("$json_value", [document, path, returned, on_empty, if_empty, on_error, if_error]) => {
            let behaviors =
                format!("{} ON EMPTY {} ON ERROR", behavior(on_empty, if_empty)?, behavior(on_error, if_error)?);
            format!("{document}, {path} {} {behaviors}", returning(returned)?)
        }
        _ => return None,
    };
    Some(format!("{}({clauses})", name.trim_start_matches('$')))
}

/// Returns the key words that an argument holds as a string.
fn words(argument: &Expr) -> Option<&str> {
    let Expr::Value(literal) = argument else { return None };
    if let ast::Value::SingleQuotedString(words) = &literal.value { Some(words) } else { None }
}

fn list(items: Vec<String>, on_null: &str) -> String {
    if items.is_empty() { String::new() } else { format!("{} {on_null} ON NULL", items.join(", ")) }
}

/// The parser gives the type `STRING` to a call without `RETURNING`.
fn returning(null: &Expr) -> Option<String> {
    let Expr::Cast { data_type, .. } = null else { return None };
    Some(if *data_type == DataType::String(None) { String::new() } else { format!("RETURNING {data_type}") })
}

fn behavior(kind: &Expr, default: &Expr) -> Option<String> {
    words(kind).map(|kind| if kind == "DEFAULT" { format!("DEFAULT {default}") } else { kind.to_owned() })
}
