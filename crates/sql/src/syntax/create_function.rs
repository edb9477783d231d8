//! Supports `CREATE FUNCTION name AS 'class'` for classes that have a built-in equivalent. Weir runs no JVM, so the
//! class name only selects a built-in function.
//!
//! Calls are renamed to the built-in function in the syntax tree before binding, which preserves their locations.

use std::collections::BTreeMap;

use sqlparser::ast::{Expr, Ident, ObjectNamePart, Value};
use sqlparser::tokenizer::Location;
use weir_functions::registry;
use weir_types::Result;

use super::places::{DATABASE, apart};
use super::reader::Reader;
use super::statement::{CreateFunction, DropFunction, Show, Shown, Statement, StatementKind};
use crate::error::{invalid, unsupported};

/// The UDF classes that have a built-in equivalent, each with the name of that function.
const CLASSES: [(&str, &str); 1] = [("com.github.nexmark.flink.udf.CountChar", "count_char")];

/// The package of Flink's built-in function classes, such as `ArrayContainsFunction`.
const FLINK_FUNCTIONS: &str = "org.apache.flink.table.runtime.functions.scalar.";

impl Reader<'_> {
    /// Parses the rest of the statement after `CREATE [TEMPORARY] [SYSTEM] FUNCTION`.
    pub(crate) fn create_function(&mut self) -> Result<CreateFunction> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = self.function_name()?;
        self.expect_word("AS")?;
        let class_at = self.here();
        let class = self.text("the class's name in single quotes")?;
        if self.word("LANGUAGE") {
            let here = self.here();
            if !self.word("JAVA") && !self.word("SCALA") {
                return Err(unsupported(here, "a function in a language other than JAVA or SCALA", NO_CODE));
            }
        }
        if self.word("USING") {
            // JARs are ignored: known classes are built in, and unknown ones are rejected later.
            loop {
                self.expect_word("JAR")?;
                self.text("the JAR's path in single quotes")?;
                if !self.parser.consume_token(&sqlparser::tokenizer::Token::Comma) {
                    break;
                }
            }
        }
        Ok(CreateFunction { name, if_not_exists, class, class_at })
    }

    /// Parses the rest of the statement after `DROP [TEMPORARY] [SYSTEM] FUNCTION`.
    pub(crate) fn drop_function(&mut self) -> Result<DropFunction> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        Ok(DropFunction { name: self.function_name()?, if_exists })
    }

    pub(super) fn function_name(&mut self) -> Result<Ident> {
        let name = self.identifier()?;
        let here = self.here();
        if self.parser.peek_token_ref().token == sqlparser::tokenizer::Token::Period {
            return Err(unsupported(here, "a qualified function name", "Use an unqualified function name."));
        }
        Ok(name)
    }
}

impl CreateFunction {
    /// Returns the statement as SQL.
    pub(crate) fn written(&self) -> String {
        format!("CREATE FUNCTION `{}` AS '{}';\n", self.name.value.replace('`', "``"), self.class.replace('\'', "''"))
    }
}

impl DropFunction {
    /// Creates a `DROP FUNCTION IF EXISTS` statement.
    pub(crate) fn if_exists(name: Ident) -> Self {
        Self { name, if_exists: true }
    }
}

const NO_CODE: &str =
    "User-defined functions (UDFs) cannot run in Weir; docs/sql/functions.md lists the built-in functions.";

/// Returns the name of the built-in function that implements a class.
fn builtin(class: &str, at: Location) -> Result<&'static str> {
    if let Some((_, name)) = CLASSES.iter().find(|(known, _)| *known == class) {
        return Ok(name);
    }
    let of_flink = class.strip_prefix(FLINK_FUNCTIONS).map(|name| snake(name.strip_suffix("Function").unwrap_or(name)));
    match of_flink.and_then(|name| registry().lookup(&name)) {
        Some(definition) => Ok(definition.name),
        None => {
            let known: Vec<&str> = CLASSES.iter().map(|(class, _)| *class).collect();
            Err(unsupported(at, format!("the function class {class}"), NO_CODE)
                .with_detail(format!("Known classes: {}.", known.join(", "))))
        }
    }
}

/// Converts a name to snake case, for example `ArrayContains` to `array_contains`.
fn snake(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 4);
    for character in name.chars() {
        if character.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(character.to_ascii_lowercase());
    }
    out
}

/// The context for resolving calls at one point in the script.
struct Calls {
    /// The built-in function for each created function name. Keys are lowercase, because function names are
    /// case-insensitive.
    created: BTreeMap<String, &'static str>,
    /// The current database, for `CURRENT_DATABASE()`.
    database: String,
}

/// Renames calls of created functions to their built-in equivalents, and replaces `CURRENT_DATABASE()` with its value.
/// `database` is the current database at the start of the script.
pub(crate) fn resolve(statements: &mut [Statement], database: String) -> Result<()> {
    let mut calls = Calls { created: BTreeMap::new(), database };
    for statement in statements {
        match &mut statement.kind {
            StatementKind::CreateFunction(function) => {
                let name = function.name.value.to_lowercase();
                if calls.created.contains_key(&name) {
                    if function.if_not_exists {
                        continue;
                    }
                    let message = format!("function {} already exists", function.name.value);
                    return Err(
                        invalid(function.name.span.start, message).with_hint("DROP it first, or write IF NOT EXISTS.")
                    );
                }
                calls.created.insert(name, builtin(&function.class, function.class_at)?);
            }
            StatementKind::DropFunction(function) => {
                let found = calls.created.remove(&function.name.value.to_lowercase());
                if found.is_none() && !function.if_exists {
                    let message = format!("function {} does not exist", function.name.value);
                    return Err(invalid(function.name.span.start, message)
                        .with_hint("Only functions that the script has created can be dropped."));
                }
            }
            StatementKind::Show(Show { what: Shown::Function(name), .. }) => {
                if let Some(builtin) = calls.created.get(&name.value.to_lowercase()) {
                    name.value = (*builtin).to_owned();
                }
            }
            StatementKind::Places(places) => {
                places.current().clone_into(&mut calls.database);
            }
            _ if calls.created.is_empty() && calls.database == DATABASE => {}
            kind => kind.each_expression(&mut |expr| rename(expr, &calls)),
        }
    }
    Ok(())
}

fn rename(expr: &mut Expr, calls: &Calls) {
    let Expr::Function(function) = expr else { return };
    let [ObjectNamePart::Identifier(name)] = function.name.0.as_mut_slice() else { return };
    if let Some(builtin) = calls.created.get(&name.value.to_lowercase()) {
        name.value = (*builtin).to_owned();
    } else if name.value.eq_ignore_ascii_case("CURRENT_DATABASE") {
        *expr = Expr::Value(Value::SingleQuotedString(apart(&calls.database).1.to_owned()).with_span(name.span));
    }
}
