//! Parses the clauses of JSON functions into ordinary arguments.

use sqlparser::ast::{self, BinaryOperator, CastKind, Expr};
use sqlparser::dialect::{Dialect, GenericDialect, Precedence};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Span, Token};

use super::{Parsed, call, expect, null, text, words};
use crate::syntax::reader::is_word;

pub(super) fn is_json(parser: &mut Parser, left: &Expr, span: Span) -> Expr {
    let kinds = ["VALUE", "SCALAR", "ARRAY", "OBJECT"];
    let kind = kinds.into_iter().find(|kind| words(parser, &[kind])).unwrap_or("VALUE");
    call("$is_json", span, vec![left.clone(), text(kind, span)])
}

/// Parses the JSON document and path arguments.
fn document(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let document = parser.parse_expr()?;
    parser.expect_token(&Token::Comma)?;
    Ok(vec![document, parser.parse_expr()?])
}

/// Parses an optional `RETURNING type` as a NULL of that type. The default is STRING.
fn returning(parser: &mut Parser, span: Span) -> Parsed {
    let data_type = if words(parser, &["RETURNING"]) { parser.parse_data_type()? } else { ast::DataType::String(None) };
    Ok(Expr::Cast { kind: CastKind::Cast, expr: Box::new(null(span)), data_type, format: None })
}

/// The `ON EMPTY` and `ON ERROR` behaviours, each as a keyword and, for `DEFAULT`, its value.
struct Behaviours {
    empty: (&'static str, Option<Expr>),
    error: (&'static str, Option<Expr>),
}

fn behaviours(parser: &mut Parser, known: &[&'static str], otherwise: &'static str) -> Parsed<Behaviours> {
    let mut found = Behaviours { empty: (otherwise, None), error: (otherwise, None) };
    while parser.peek_token_ref().token != Token::RParen {
        let is_known = |word: &&&'static str| {
            let parts: Vec<&str> = word.split(' ').collect();
            words(parser, &parts)
        };
        let Some(word) = known.iter().find(is_known).copied() else {
            return parser.expected_ref(&format!("{} or )", known.join(", ")), parser.peek_token_ref());
        };
        let default = if word == "DEFAULT" { Some(parser.parse_expr()?) } else { None };
        if words(parser, &["ON", "EMPTY"]) {
            found.empty = (word, default);
        } else {
            expect(parser, &["ON", "ERROR"])?;
            found.error = (word, default);
        }
    }
    parser.expect_token(&Token::RParen)?;
    Ok(found)
}

pub(super) fn json_value(parser: &mut Parser, span: Span) -> Parsed {
    let mut args = document(parser)?;
    args.push(returning(parser, span)?);
    let Behaviours { empty, error } = behaviours(parser, &["NULL", "ERROR", "DEFAULT"], "NULL")?;
    for (word, default) in [empty, error] {
        args.extend([text(word, span), default.unwrap_or_else(|| null(span))]);
    }
    Ok(call("$json_value", span, args))
}

pub(super) fn json_query(parser: &mut Parser, span: Span) -> Parsed {
    let mut args = document(parser)?;
    args.push(returning(parser, span)?);
    let mut wrapper = "WITHOUT";
    if words(parser, &["WITHOUT"]) || words(parser, &["WITH"]) {
        let with = is_word(parser.get_current_token(), "WITH");
        if words(parser, &["CONDITIONAL"]) {
            wrapper = "CONDITIONAL";
        } else if words(parser, &["UNCONDITIONAL"]) || with {
            wrapper = "UNCONDITIONAL";
        }
        words(parser, &["ARRAY"]);
        expect(parser, &["WRAPPER"])?;
    }
    let known = ["NULL", "EMPTY ARRAY", "EMPTY OBJECT", "ERROR"];
    let Behaviours { empty, error } = behaviours(parser, &known, "NULL")?;
    args.extend([text(wrapper, span), text(empty.0, span), text(error.0, span)]);
    Ok(call("$json_query", span, args))
}

pub(super) fn json_exists(parser: &mut Parser, span: Span) -> Parsed {
    let mut args = document(parser)?;
    let Behaviours { empty: _, error } = behaviours(parser, &["TRUE", "FALSE", "UNKNOWN", "ERROR"], "FALSE")?;
    args.push(text(error.0, span));
    Ok(call("$json_exists", span, args))
}

/// Consumes `[{ NULL | ABSENT } ON NULL] )` if it is next. Returns the first keyword, or `""` if the clause is omitted.
fn on_null(parser: &mut Parser) -> Parsed<Option<&'static str>> {
    let found = if words(parser, &["NULL", "ON", "NULL"]) {
        Some("NULL")
    } else if words(parser, &["ABSENT", "ON", "NULL"]) {
        Some("ABSENT")
    } else {
        None
    };
    if found.is_some() || parser.peek_token_ref().token == Token::RParen {
        parser.expect_token(&Token::RParen)?;
        return Ok(Some(found.unwrap_or_default()));
    }
    Ok(None)
}

/// Parses the members up to the closing parenthesis. The first returned argument is the ON NULL behaviour.
fn members(
    parser: &mut Parser,
    span: Span,
    default: &'static str,
    member: impl Fn(&mut Parser) -> Parsed<Vec<Expr>>,
) -> Parsed<Vec<Expr>> {
    let mut args = vec![text(default, span)];
    loop {
        if let Some(nulls) = on_null(parser)? {
            if !nulls.is_empty() {
                args[0] = text(nulls, span);
            }
            return Ok(args);
        }
        if args.len() > 1 {
            parser.expect_token(&Token::Comma)?;
        }
        args.extend(member(parser)?);
    }
}

pub(super) fn json_object(parser: &mut Parser, span: Span) -> Parsed {
    let args = members(parser, span, "NULL", |parser| {
        let (key, value) = json_member(parser)?;
        Ok(vec![key, value])
    })?;
    Ok(call("$json_object", span, args))
}

/// Parses `[KEY] key VALUE value` or `key : value`.
fn json_member(parser: &mut Parser) -> Parsed<(Expr, Expr)> {
    words(parser, &["KEY"]);
    let key = parser.parse_subexpr(GenericDialect {}.prec_value(Precedence::Colon))?;
    if !parser.consume_token(&Token::Colon) {
        expect(parser, &["VALUE"])?;
    }
    Ok((key, parser.parse_expr()?))
}

fn concat(left: Expr, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::StringConcat, right: Box::new(right) }
}

pub(super) fn json_objectagg(parser: &mut Parser, span: Span) -> Parsed {
    let (key, value) = json_member(parser)?;
    let nulls = on_null(parser)?;
    let Some(nulls) = nulls else { return parser.expected_ref(")", parser.peek_token_ref()) };
    let mut value = call("$json_text", span, vec![value]);
    if nulls != "ABSENT" {
        value = call("COALESCE", span, vec![value, text("null", span)]);
    }
    let member = concat(call("JSON_STRING", span, vec![key]), concat(text(":", span), value));
    Ok(call("$json_gathered", span, vec![call("ARRAY_AGG", span, vec![member])]))
}

pub(super) fn json_arrayagg(parser: &mut Parser, span: Span) -> Parsed {
    let element = call("$json_text", span, vec![parser.parse_expr()?]);
    let Some(nulls) = on_null(parser)? else { return parser.expected_ref(")", parser.peek_token_ref()) };
    let mut joined = vec![call("ARRAY_AGG", span, vec![element]), text(",", span)];
    joined.extend((nulls == "NULL").then(|| text("null", span)));
    Ok(concat(text("[", span), concat(call("ARRAY_JOIN", span, joined), text("]", span))))
}

/// Parses `JSON_ARRAYAGG` or `JSON_OBJECTAGG`, if one is next, as `$json_arrayagg(aggregate, value)` or
/// `$json_objectagg(aggregate, value)`. The aggregate is one of PostgreSQL's, and the value determines the result's type.
pub(in crate::syntax) fn postgres_json_aggregate(parser: &mut Parser) -> Option<Parsed> {
    let is_array = is_word(parser.peek_token_ref(), "JSON_ARRAYAGG");
    let is_aggregate = is_array || is_word(parser.peek_token_ref(), "JSON_OBJECTAGG");
    if !is_aggregate || parser.peek_nth_token_ref(1).token != Token::LParen {
        return None;
    }
    let span = parser.next_token().span;
    parser.advance_token();
    let mut parse = || {
        let (key, value) =
            if is_array { (None, parser.parse_expr()?) } else { json_member(parser).map(|it| (Some(it.0), it.1))? };
        let is_ordered = is_array && words(parser, &["ORDER", "BY"]);
        let order = is_ordered.then(|| parser.parse_comma_separated(Parser::parse_order_by_expr)).transpose()?;
        let Some(nulls) = on_null(parser)? else { return parser.expected_ref(")", parser.peek_token_ref()) };
        let strict = if nulls == "ABSENT" || (is_array && nulls.is_empty()) { "_strict" } else { "" };
        let (wrapper, name) =
            if is_array { ("$json_arrayagg", "json_agg") } else { ("$json_objectagg", "json_object_agg") };
        let mut aggregate = call(&format!("{name}{strict}"), span, key.into_iter().chain([value.clone()]).collect());
        if let Expr::Function(ast::Function { args: ast::FunctionArguments::List(list), filter, .. }) = &mut aggregate {
            list.clauses.extend(order.map(ast::FunctionArgumentClause::OrderBy));
            if parser.peek_nth_token_ref(1).token == Token::LParen && words(parser, &["FILTER"]) {
                parser.advance_token();
                expect(parser, &["WHERE"])?;
                *filter = Some(Box::new(parser.parse_expr()?));
                parser.expect_token(&Token::RParen)?;
            }
        }
        Ok(call(wrapper, span, vec![aggregate, value]))
    };
    Some(parse())
}

pub(super) fn json_array(parser: &mut Parser, span: Span) -> Parsed {
    let args = members(parser, span, "ABSENT", |parser| Ok(vec![parser.parse_expr()?]))?;
    Ok(call("$json_array", span, args))
}
