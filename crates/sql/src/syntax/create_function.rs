//! Parses `CREATE FUNCTION` and `DROP FUNCTION`.
//!
//! A few Java classes have a built-in equivalent and need no JVM. Their calls are renamed to the built-in function in
//! the syntax tree before binding, which preserves their locations.

use std::collections::BTreeMap;

use sqlparser::ast::{Expr, Ident, ObjectNamePart, Value};
use sqlparser::tokenizer::{Location, Token};
use weir_functions::registry;
use weir_types::Result;
use weir_types::function::Language;

use super::data_type::SqlType;
use super::places::{DATABASE, apart};
use super::reader::Reader;
use super::statement::{
    CreateFunction, DropFunction, ExternalFunction, FunctionBody, Show, Shown, SqlFunction, Statement, StatementKind,
};
use super::temporary::swap;
use crate::error::{invalid, refuse_if, unsupported};

/// The UDF classes that have a built-in equivalent, each with the name of that function.
const CLASSES: [(&str, &str); 1] = [("com.github.nexmark.flink.udf.CountChar", "count_char")];

/// The package of Flink's built-in function classes, such as `ArrayContainsFunction`.
const FLINK_FUNCTIONS: &str = "org.apache.flink.table.runtime.functions.scalar.";

impl Reader<'_> {
    /// Parses the rest of the statement after `CREATE [TEMPORARY] [SYSTEM] FUNCTION`.
    pub(crate) fn create_function(&mut self, is_temporary: bool) -> Result<CreateFunction> {
        let if_not_exists = self.words(&["IF", "NOT", "EXISTS"]);
        let name = self.function_name()?;
        let from = self.here();
        let body = if self.parser.consume_token(&Token::LParen) {
            FunctionBody::Sql(Box::new(self.sql_function()?))
        } else {
            self.external_function(&name)?
        };
        Ok(CreateFunction {
            name,
            if_not_exists,
            is_temporary,
            is_shadowed: false,
            body,
            written: self.written_since(from),
        })
    }

    /// Parses `parameters) RETURNS type [LANGUAGE SQL] RETURN expression`.
    fn sql_function(&mut self) -> Result<SqlFunction> {
        let mut parameters: Vec<(Ident, SqlType)> = Vec::new();
        while !self.parser.consume_token(&Token::RParen) {
            if !parameters.is_empty() {
                self.expect(&Token::Comma)?;
            }
            let name = self.identifier()?;
            if parameters.iter().any(|(other, _)| other.value == name.value) {
                return Err(invalid(name.span.start, format!("parameter {} is declared twice", name.value)));
            }
            parameters.push((name, self.function_type()?));
        }
        self.expect_word("RETURNS")?;
        let result = self.function_type()?;
        self.words(&["LANGUAGE", "SQL"]);
        self.expect_word("RETURN").map_err(|error| error.with_hint(FORMS))?;
        Ok(SqlFunction { parameters, result, expression: self.expr()? })
    }

    fn function_type(&mut self) -> Result<SqlType> {
        let here = self.here();
        let sql_type = self.sql_type()?;
        refuse_if(!sql_type.nullable, here, "NOT NULL in the signature of a function", "Remove it.")?;
        Ok(sql_type)
    }

    /// Parses `AS 'identifier' | $$ source $$ [LANGUAGE name] [USING JAR | FILE 'path', …]`.
    fn external_function(&mut self, name: &Ident) -> Result<FunctionBody> {
        self.expect_word("AS").map_err(|error| error.with_hint(FORMS))?;
        let at = self.here();
        let source = self.optional_source(at)?;
        let identifier = match source {
            Some(_) => name.value.clone(),
            None => self.text("a class or a Python function in single quotes")?,
        };
        let language = if !self.word("LANGUAGE") || self.word("JAVA") || self.word("SCALA") {
            Language::Java
        } else if self.word("PYTHON") {
            Language::Python
        } else {
            return Err(unsupported(self.here(), "this language", FORMS));
        };
        refuse_if(source.is_some() && language == Language::Java, at, "a body without LANGUAGE PYTHON", FORMS)?;
        let mut files = Vec::new();
        let mut has_more = self.word("USING");
        while has_more {
            self.expect_word(file_keyword(language))?;
            files.push(self.text("a path in single quotes")?);
            has_more = self.parser.consume_token(&Token::Comma);
        }
        Ok(match (language, builtin(&identifier)) {
            (Language::Java, Some(name)) => FunctionBody::Builtin(name),
            _ => FunctionBody::External(ExternalFunction { language, identifier, source, files }),
        })
    }

    fn optional_source(&mut self, at: Location) -> Result<Option<String>> {
        let Token::DollarQuotedString(body) = &self.parser.peek_token_ref().token else { return Ok(None) };
        refuse_if(body.tag.is_some(), at, "a tag between the dollar signs", "Enclose the body in $$.")?;
        let source = dedent(&body.value);
        self.parser.advance_token();
        Ok(Some(source))
    }

    /// Parses the rest of the statement after `DROP [TEMPORARY] [SYSTEM] FUNCTION`.
    pub(crate) fn drop_function(&mut self) -> Result<DropFunction> {
        let if_exists = self.words(&["IF", "EXISTS"]);
        Ok(DropFunction { name: self.function_name()?, if_exists })
    }

    pub(super) fn function_name(&mut self) -> Result<Ident> {
        let name = self.identifier()?;
        let here = self.here();
        if self.parser.peek_token_ref().token == Token::Period {
            return Err(unsupported(here, "a qualified function name", "Use an unqualified function name."));
        }
        Ok(name)
    }
}

impl CreateFunction {
    /// Returns whether a built-in function has the same name.
    pub(crate) fn has_builtin_name(&self) -> bool {
        crate::reference::lookup(&self.name.value).is_some()
    }

    /// Returns the statement as SQL, with a USING clause for `files` if it has none.
    pub(crate) fn text(&self, files: &[String]) -> String {
        let using = match &self.body {
            FunctionBody::External(function) if function.files.is_empty() && !files.is_empty() => {
                let keyword = file_keyword(function.language);
                let files: Vec<String> =
                    files.iter().map(|file| format!("{keyword} '{}'", file.replace('\'', "''"))).collect();
                format!(" USING {}", files.join(", "))
            }
            _ => String::new(),
        };
        format!("CREATE FUNCTION `{}` {}{using};\n", self.name.value.replace('`', "``"), self.written)
    }
}

impl DropFunction {
    /// Creates a `DROP FUNCTION IF EXISTS` statement.
    pub(crate) fn if_exists(name: Ident) -> Self {
        Self { name, if_exists: true }
    }
}

const FORMS: &str = "Write f(x INT) RETURNS INT RETURN expression, f AS 'class', f AS 'module.f' LANGUAGE PYTHON, \
    or f AS $$ source $$ LANGUAGE PYTHON.";

fn file_keyword(language: Language) -> &'static str {
    match language {
        Language::Java => "JAR",
        Language::Python => "FILE",
    }
}

/// Removes the indentation of the first non-blank line from every line that has it.
fn dedent(source: &str) -> String {
    let first = source.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
    let indentation = &first[..first.len() - first.trim_start().len()];
    source.split_inclusive('\n').map(|line| line.strip_prefix(indentation).unwrap_or(line)).collect()
}

/// Returns the name of the built-in function that implements a class, if there is one.
fn builtin(class: &str) -> Option<&'static str> {
    if let Some((_, name)) = CLASSES.iter().find(|(known, _)| *known == class) {
        return Some(name);
    }
    let name = class.strip_prefix(FLINK_FUNCTIONS)?;
    Some(registry().lookup(&snake(name.strip_suffix("Function").unwrap_or(name)))?.name)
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
    /// The built-in equivalent, if any, of each created function. Keys are lowercase, because function names are
    /// case-insensitive.
    created: BTreeMap<String, Option<&'static str>>,
    /// The current database, for `CURRENT_DATABASE()`.
    database: String,
}

/// Renames calls of created functions to their built-in equivalents, and replaces `CURRENT_DATABASE()` with its value.
/// `database` is the current database at the start of the script.
pub(crate) fn resolve(statements: &mut [Statement], database: String) -> Result<()> {
    let mut calls = Calls { created: BTreeMap::new(), database };
    let mut hidden = BTreeMap::new();
    for statement in statements {
        match &mut statement.kind {
            StatementKind::CreateFunction(function) => {
                let name = function.name.value.to_lowercase();
                if calls.created.contains_key(&name) {
                    if function.if_not_exists {
                        statement.kind = StatementKind::Nothing;
                        continue;
                    }
                    let message = format!("function {} already exists", function.name.value);
                    return Err(
                        invalid(function.name.span.start, message).with_hint("DROP it first, or write IF NOT EXISTS.")
                    );
                }
                let builtin = match function.body {
                    FunctionBody::Builtin(builtin) if !function.is_shadowed => Some(builtin),
                    _ => None,
                };
                statement.kind.each_expression(&mut |expr| rename(expr, &calls));
                calls.created.insert(name, builtin);
            }
            StatementKind::DropFunction(function) => {
                let found = calls.created.remove(&function.name.value.to_lowercase());
                if found.is_none() && !function.if_exists {
                    let message = format!("function {} does not exist", function.name.value);
                    return Err(invalid(function.name.span.start, message)
                        .with_hint("Only functions that the script has created can be dropped."));
                }
            }
            StatementKind::SwapFunction(name) => swap(name, &mut calls.created, &mut hidden),
            StatementKind::Show(Show { what: Shown::Function(name), .. }) => {
                if let Some(Some(builtin)) = calls.created.get(&name.value.to_lowercase()) {
                    name.value = (*builtin).to_owned();
                }
            }
            StatementKind::Places(places) => {
                places.current().clone_into(&mut calls.database);
            }
            StatementKind::CreateMaterialized(table) if table.written.database != calls.database => {
                let calls = Calls { created: calls.created.clone(), database: table.written.database.clone() };
                statement.kind.each_expression(&mut |expr| rename(expr, &calls));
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
    if let Some(Some(builtin)) = calls.created.get(&name.value.to_lowercase()) {
        name.value = (*builtin).to_owned();
    } else if name.value.eq_ignore_ascii_case("CURRENT_DATABASE") {
        *expr = Expr::Value(Value::SingleQuotedString(apart(&calls.database).1.to_owned()).with_span(name.span));
    }
}
