//! Weir's equivalents of the functions and operators of PostgreSQL, DuckDB and MySQL, written with the user's arguments.

use sqlparser::ast::{self, BinaryOperator, Expr};

use super::{for_path, time_patterns};

/// The names of functions, their number of arguments, and the equivalent. `$1` to `$3` stand for the arguments, `$U`
/// for the first one as a unit of time, and `$P` for the second one as a Java pattern.
const FUNCTIONS: &[(&[&str], usize, &str)] = &[
    (&["APPROX_COUNT_DISTINCT"], 1, "COUNT(DISTINCT $1)"),
    (&["ARRAY_LENGTH", "ARRAY_SIZE"], 1, "CARDINALITY($1)"),
    (&["ARRAY_LENGTH"], 2, "CARDINALITY($1)"),
    (&["BOOL_AND", "EVERY"], 1, "MIN($1)"),
    (&["BOOL_OR"], 1, "MAX($1)"),
    (&["CONTAINS"], 2, "INSTR($1, $2) > 0"),
    (&["COUNT_IF", "COUNTIF"], 1, "COUNT(*) FILTER (WHERE $1)"),
    (&["DATE"], 1, "CAST($1 AS DATE)"),
    (&["DATEADD"], 3, "TIMESTAMPADD($U, $2, $3)"),
    (&["DATEDIFF", "DATE_DIFF"], 3, "TIMESTAMPDIFF($U, $2, $3)"),
    (&["DATEDIFF"], 2, "TIMESTAMPDIFF(DAY, $2, $1)"),
    (&["DATE_PART", "DATEPART"], 2, "EXTRACT($U FROM $2)"),
    (&["EPOCH"], 1, "EXTRACT(EPOCH FROM $1)"),
    (&["EPOCH_MS"], 1, "TO_TIMESTAMP_LTZ($1, 3)"),
    (&["GEN_RANDOM_UUID"], 0, "UUID()"),
    (&["GETDATE"], 0, "LOCALTIMESTAMP"),
    (&["GROUP_CONCAT"], 1, "LISTAGG($1)"),
    (&["JSON_EXTRACT"], 2, "JSON_QUERY($1, $2)"),
    (&["JSON_EXTRACT_STRING", "GET_JSON_OBJECT"], 2, "JSON_VALUE($1, $2)"),
    (&["LEN"], 1, "CHAR_LENGTH($1)"),
    (&["LIST"], 1, "ARRAY_AGG($1)"),
    (&["MEDIAN"], 1, "PERCENTILE($1, 0.5)"),
    (&["QUANTILE_CONT"], 2, "PERCENTILE($1, $2)"),
    (&["REGEXP_LIKE", "REGEXP_MATCHES"], 2, "REGEXP($1, $2)"),
    (&["SPLIT_PART"], 3, "SPLIT_INDEX($1, $2, $3 - 1)"),
    (&["STRFTIME", "TO_CHAR"], 2, "DATE_FORMAT($1, $P)"),
    (&["STRING_SPLIT", "STRING_TO_ARRAY"], 2, "SPLIT($1, $2)"),
    (&["STRPOS"], 2, "INSTR($1, $2)"),
    (&["STRPTIME"], 2, "TO_TIMESTAMP($1, $P)"),
    (&["TODAY", "CURDATE"], 0, "CURRENT_DATE"),
    (&["TRUNC"], 1, "TRUNCATE($1)"),
    (&["UNNEST", "EXPLODE"], 1, "CROSS JOIN UNNEST($1) AS u (item) at the end of FROM, and select item"),
];

/// Returns the hint for a call of a function that only other systems have. `name` is in upper case.
pub(crate) fn for_function(name: &str, arguments: &[&Expr]) -> Option<String> {
    let (.., template) =
        FUNCTIONS.iter().find(|(names, count, _)| names.contains(&name) && *count == arguments.len())?;
    let mut parts = template.split('$');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (placeholder, rest) = part.split_at_checked(1)?;
        text += &match placeholder {
            "U" => arguments.first()?.to_string().to_uppercase().trim_matches('\'').trim_end_matches('S').to_owned(),
            "P" => {
                let pattern = string(arguments.get(1)?).and_then(time_patterns::translated);
                pattern.unwrap_or_else(|| time_patterns::EXAMPLE.to_owned())
            }
            number => arguments.get(number.parse::<usize>().ok()? - 1)?.to_string(),
        };
        text += rest;
    }
    Some(format!("Write {text}."))
}

/// Returns the hint for an operator that only other systems have.
pub(crate) fn for_operator(left: &Expr, operator: &BinaryOperator, right: &Expr) -> Option<String> {
    let text = match operator.to_string().as_str() {
        "~" => format!("REGEXP({left}, {right})"),
        "!~" => format!("NOT REGEXP({left}, {right})"),
        "~*" => format!("REGEXP({left}, '(?i)' || {right})"),
        "^" => format!("POWER({left}, {right})"),
        "->" => format!("JSON_QUERY({})", json_arguments(left, right)?),
        "->>" => format!("JSON_VALUE({})", json_arguments(left, right)?),
        _ => return None,
    };
    Some(format!("Write {text}."))
}

/// Returns the document and the path of a chain such as `a -> 'b' ->> 0`.
fn json_arguments<'e>(mut left: &'e Expr, right: &'e Expr) -> Option<String> {
    let step = |key: &Expr| match string(key) {
        Some(path) if path.starts_with('$') => Some(path[1..].replace('\'', "''")),
        Some(key) if key.chars().all(|character| character.is_alphanumeric() || character == '_') => {
            Some(format!(".{key}"))
        }
        Some(key) => Some(format!("[''{}'']", key.replace('\'', "''"))),
        None => key.to_string().parse::<u32>().ok().map(|index| format!("[{index}]")),
    };
    let mut path = step(right)?;
    while let Expr::BinaryOp { left: inner, op: BinaryOperator::Arrow, right: key } = left {
        path.insert_str(0, &step(key)?);
        left = inner;
    }
    Some(format!("{left}, '${path}'"))
}

/// Returns the hint for an unknown table function. `name` is in upper case.
pub(crate) fn for_table_function(name: &str, arguments: &[&Expr]) -> String {
    if name.starts_with("READ_") || name.ends_with("_SCAN") {
        return for_path(arguments.first().and_then(|path| string(path)).unwrap_or("file.csv"));
    }
    let (first, last) = match (name, arguments) {
        ("GENERATE_SERIES", [first, last]) => (first.to_string(), last.to_string()),
        ("RANGE", [end]) => {
            ("0".to_owned(), end.to_string().parse::<u64>().map_or(9, |end| end.saturating_sub(1)).to_string())
        }
        _ => {
            return "Use TUMBLE, HOP, CUMULATE, SESSION or UNNEST, or declare the function with CREATE FUNCTION."
                .to_owned();
        }
    };
    format!(
        "Read a table of numbers: CREATE TEMPORARY TABLE numbers (n BIGINT) WITH ('connector' = 'datagen', \
         'fields.n.kind' = 'sequence', 'fields.n.start' = '{first}', 'fields.n.end' = '{last}')."
    )
}

fn string(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }) => Some(text),
        _ => None,
    }
}
