//! Parses functions and predicates with special syntax, such as `JSON_VALUE(t, '$.a' DEFAULT 0 ON EMPTY)`, `x IS JSON`
//! and `MAP['a', 1]`. They become ordinary calls with internal names that start with `$`, which users cannot write.

mod json;

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    self, BinaryOperator, CaseWhen, CastKind, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, Ident, ObjectName, Spanned, TrimWhereField, UnaryOperator, Value,
};
use sqlparser::dialect::{Dialect, GenericDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Span, Token};

use super::reader::is_word;
use json::{is_json, json_array, json_arrayagg, json_exists, json_object, json_objectagg, json_query, json_value};

pub(super) use json::postgres_json_aggregate;

type Parsed<T = Expr> = Result<T, ParserError>;

/// Parses a prefix expression with special syntax. Returns `None` if none starts here.
pub(crate) fn prefix(parser: &mut Parser) -> Option<Parsed> {
    let opens = |parser: &Parser, token: Token| parser.peek_nth_token_ref(1).token == token;
    let is = |parser: &Parser, word: &str| is_word(parser.peek_token_ref(), word);
    if is(parser, "MAP") && opens(parser, Token::LBracket) {
        return Some(map(parser));
    }
    if words(parser, &["TIMESTAMP", "WITH", "LOCAL", "TIME", "ZONE"]) {
        let data_type = ast::DataType::Custom(ObjectName::from(vec![Ident::new("TIMESTAMP_LTZ")]), Vec::new());
        let literal = |value| Expr::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: false });
        return Some(parser.parse_value().map(literal));
    }
    if is(parser, "CASE") {
        return Some(case(parser));
    }
    // In `INTERVAL (a - b) DAY` the unit belongs to the interval.
    let is_count = is_word(parser.get_current_token(), "INTERVAL");
    if !is_count && parser.peek_token_ref().token == Token::LParen && is_difference(parser) {
        return Some(difference(parser));
    }
    type Read = fn(&mut Parser, Span) -> Parsed;
    let functions: [(&str, Read); 9] = [
        ("CAST", |parser, _| cast(parser, CastKind::Cast)),
        ("TRY_CAST", |parser, _| cast(parser, CastKind::TryCast)),
        ("JSON_VALUE", json_value),
        ("JSON_QUERY", json_query),
        ("JSON_EXISTS", json_exists),
        ("JSON_OBJECT", json_object),
        ("JSON_ARRAY", json_array),
        ("JSON_OBJECTAGG", json_objectagg),
        ("JSON_ARRAYAGG", json_arrayagg),
    ];
    if !opens(parser, Token::LParen) {
        return None;
    }
    if is(parser, "TRIM") && is_word(parser.peek_nth_token_ref(3), "FROM") {
        return trim(parser);
    }
    if is(parser, "POSITION") && has_between_arguments(parser, "FROM") {
        return Some(position(parser));
    }
    if is(parser, "CEILING") && has_between_arguments(parser, "TO") {
        parser.advance_token();
        return Some(parser.parse_ceil_floor_expr(true));
    }
    let (_, read) = functions.into_iter().find(|(name, _)| is(parser, name))?;
    let name = parser.next_token().span;
    parser.advance_token();
    Some(read(parser, name))
}

/// Parses an infix or postfix operator with special syntax. Returns `None` if none follows `left`.
pub(crate) fn infix(parser: &mut Parser, left: &Expr) -> Option<Parsed> {
    let span = parser.peek_token_ref().span;
    if words(parser, &["IS", "JSON"]) {
        return Some(Ok(is_json(parser, left, span)));
    }
    if words(parser, &["IS", "NOT", "JSON"]) {
        return Some(Ok(not(is_json(parser, left, span))));
    }
    if words(parser, &["IS", "DISTINCT", "FROM"]) {
        return Some(distinct_from(parser, left, Expr::IsDistinctFrom));
    }
    if words(parser, &["IS", "NOT", "DISTINCT", "FROM"]) {
        return Some(distinct_from(parser, left, Expr::IsNotDistinctFrom));
    }
    if words(parser, &["BETWEEN", "ASYMMETRIC"]) {
        return Some(between(parser, left, false));
    }
    if words(parser, &["NOT", "BETWEEN", "ASYMMETRIC"]) {
        return Some(between(parser, left, true));
    }
    if words(parser, &["ILIKE"]) {
        return Some(like_in_any_case(parser, left, false));
    }
    if words(parser, &["NOT", "ILIKE"]) {
        return Some(like_in_any_case(parser, left, true));
    }
    for (operator, negated) in [(&["LIKE"][..], false), (&["NOT", "LIKE"], true)] {
        if words(parser, operator) {
            return Some(like(parser, left, negated));
        }
    }
    for (operator, negated) in [(&["SIMILAR", "TO"][..], false), (&["NOT", "SIMILAR", "TO"], true)] {
        if words(parser, operator) {
            return Some(similar_to(parser, left, negated));
        }
    }
    if words(parser, &["BETWEEN", "SYMMETRIC"]) {
        return Some(symmetric(parser, left, span));
    }
    if words(parser, &["NOT", "BETWEEN", "SYMMETRIC"]) {
        return Some(symmetric(parser, left, span).map(not));
    }
    None
}

fn words(parser: &mut Parser, wanted: &[&str]) -> bool {
    let found = wanted.iter().enumerate().all(|(n, word)| is_word(parser.peek_nth_token_ref(n), word));
    if found {
        wanted.iter().for_each(|_| parser.advance_token());
    }
    found
}

fn expect(parser: &mut Parser, wanted: &[&str]) -> Parsed<()> {
    if words(parser, wanted) { Ok(()) } else { parser.expected_ref(&wanted.join(" "), parser.peek_token_ref()) }
}

fn not(expr: Expr) -> Expr {
    Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) }
}

fn text(text: &str, span: Span) -> Expr {
    Expr::Value(Value::SingleQuotedString(text.to_owned()).with_span(span))
}

fn null(span: Span) -> Expr {
    Expr::Value(Value::Null.with_span(span))
}

pub(super) fn call(name: &str, span: Span, args: Vec<Expr>) -> Expr {
    let args = args.into_iter().map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))).collect();
    Expr::Function(ast::Function {
        name: ObjectName::from(vec![Ident::with_span(span, name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// Returns the positional expression arguments of a call.
pub(crate) fn arguments(function: &ast::Function) -> Vec<&Expr> {
    fn plain(argument: &FunctionArg) -> Option<&Expr> {
        match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
            _ => None,
        }
    }
    match &function.args {
        FunctionArguments::List(list) => list.args.iter().filter_map(plain).collect(),
        _ => Vec::new(),
    }
}

/// Parses ALL or ANY over a value list, as in `x > ALL (1, 2)`, into one comparison per value. Unless
/// `accepts_one_value`, the list must have a comma.
pub(super) fn quantified(parser: &mut Parser, left: &Expr, accepts_one_value: bool) -> Option<Parsed> {
    let op = match parser.peek_token_ref().token {
        Token::Eq => BinaryOperator::Eq,
        Token::Neq => BinaryOperator::NotEq,
        Token::Lt => BinaryOperator::Lt,
        Token::LtEq => BinaryOperator::LtEq,
        Token::Gt => BinaryOperator::Gt,
        Token::GtEq => BinaryOperator::GtEq,
        _ => return None,
    };
    let is = |place, words: &[&str]| words.iter().any(|word| is_word(parser.peek_nth_token_ref(place), word));
    let opens = |place: &usize| parser.peek_nth_token_ref(*place).token == Token::LParen;
    if !is(1, &["ALL", "ANY", "SOME"]) || !opens(&2) {
        return None;
    }
    if is((3..).find(|place| !opens(place))?, &["SELECT", "WITH", "VALUES", "TABLE"]) {
        return None;
    }
    if !accepts_one_value && !has_comma(parser, 2) {
        return None;
    }
    let joint = if is(1, &["ALL"]) { BinaryOperator::And } else { BinaryOperator::Or };
    (0..3).for_each(|_| parser.advance_token());
    let binary = |left, op: &BinaryOperator, right| Expr::BinaryOp {
        left: Box::new(left),
        op: op.clone(),
        right: Box::new(right),
    };
    let compared = |parser: &mut Parser| {
        let mut all = binary(left.clone(), &op, parser.parse_expr()?);
        while parser.consume_token(&Token::Comma) {
            all = binary(all, &joint, binary(left.clone(), &op, parser.parse_expr()?));
        }
        parser.expect_token(&Token::RParen)?;
        Ok(Expr::Nested(Box::new(all)))
    };
    Some(compared(parser))
}

/// Returns whether the parentheses that open at `place` have a comma outside any nested ones.
fn has_comma(parser: &Parser, place: usize) -> bool {
    let tokens = (parser.index()..).map(|index| &parser.token_at(index).token);
    let mut depth = 0;
    for token in tokens.filter(|token| !matches!(token, Token::Whitespace(_))).skip(place + 1) {
        match token {
            Token::Comma if depth == 0 => return true,
            Token::RParen | Token::RBracket if depth > 0 => depth -= 1,
            Token::RParen | Token::EOF => break,
            Token::LParen | Token::LBracket => depth += 1,
            _ => {}
        }
    }
    false
}

/// Parses `MAP[key, value, …]`.
fn map(parser: &mut Parser) -> Parsed {
    let span = parser.next_token().span;
    parser.advance_token();
    let entries = if parser.peek_token_ref().token == Token::RBracket {
        Vec::new()
    } else {
        parser.parse_comma_separated(Parser::parse_expr)?
    };
    parser.expect_token(&Token::RBracket)?;
    Ok(call("$map", span, entries))
}

/// Parses `CAST(x AS type)`, including the nested types that sqlparser does not support.
fn cast(parser: &mut Parser, kind: CastKind) -> Parsed {
    let expr = Box::new(parser.parse_expr()?);
    expect(parser, &["AS"])?;
    let begins = |word: &&str| is_word(parser.peek_token_ref(), word);
    // sqlparser does not support `TIMESTAMP[(3)] WITH LOCAL TIME ZONE`.
    let has_zone =
        begins(&"TIMESTAMP") && [1, 4].into_iter().any(|place| is_word(parser.peek_nth_token_ref(place), "WITH"));
    let is_unknown = has_zone || ["ROW", "ARRAY", "MAP", "MULTISET", "INTERVAL"].iter().any(begins);
    let mut data_type = if is_unknown { nested_type(parser)? } else { parser.parse_data_type()? };
    // `INT ARRAY` is `ARRAY<INT>`.
    while parser.parse_keyword(Keyword::ARRAY) {
        data_type = ast::DataType::Custom(ObjectName::from(vec![Ident::new(format!("{data_type} ARRAY"))]), Vec::new());
    }
    let format = parser.parse_optional_cast_format()?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Cast { kind, expr, data_type, format })
}

/// Consumes the tokens up to the closing parenthesis as a custom type name, which the binder parses later.
fn nested_type(parser: &mut Parser) -> Parsed<ast::DataType> {
    let mut name = String::new();
    let mut open = 0;
    loop {
        let token = &parser.peek_token_ref().token;
        match token {
            Token::EOF | Token::SemiColon => return parser.expected_ref(")", parser.peek_token_ref()),
            Token::RParen if open == 0 => break,
            Token::RParen => open -= 1,
            Token::LParen => open += 1,
            Token::Word(_) if !name.is_empty() && !name.ends_with(['<', '(', ',']) => name.push(' '),
            _ => {}
        }
        name.push_str(&token.to_string());
        parser.advance_token();
    }
    Ok(ast::DataType::Custom(ObjectName::from(vec![Ident::new(name)]), Vec::new()))
}

/// Parses `TRIM(LEADING FROM x)`. sqlparser requires the characters to trim to be given.
fn trim(parser: &mut Parser) -> Option<Parsed> {
    let sides =
        [("LEADING", TrimWhereField::Leading), ("TRAILING", TrimWhereField::Trailing), ("BOTH", TrimWhereField::Both)];
    let side = sides.into_iter().find(|(word, _)| is_word(parser.peek_nth_token_ref(2), word));
    let (_, trim_where) = side?;
    (0..4).for_each(|_| parser.advance_token());
    let trimmed = |parser: &mut Parser| {
        let expr = Box::new(parser.parse_expr()?);
        parser.expect_token(&Token::RParen)?;
        Ok(Expr::Trim { trim_where: Some(trim_where), trim_what: None, expr, trim_characters: None })
    };
    Some(trimmed(parser))
}

/// Returns whether `word` occurs in the arguments of the next call, outside any nested parentheses.
fn has_between_arguments(parser: &Parser, word: &str) -> bool {
    let mut open = 0;
    for place in 1..DIFFERENCE_TOKENS_MAX {
        let token = parser.peek_nth_token_ref(place);
        match &token.token {
            Token::LParen => open += 1,
            Token::RParen => open -= 1,
            Token::EOF => return false,
            _ if open == 1 && is_word(token, word) => return true,
            _ => {}
        }
        if open == 0 {
            return false;
        }
    }
    false
}

/// Parses `POSITION(substring IN string FROM start)`.
fn position(parser: &mut Parser) -> Parsed {
    let span = parser.next_token().span;
    parser.advance_token();
    let what = parser.parse_subexpr(GenericDialect {}.prec_value(Precedence::Between))?;
    expect(parser, &["IN"])?;
    let text = parser.parse_expr()?;
    expect(parser, &["FROM"])?;
    let from = parser.parse_expr()?;
    parser.expect_token(&Token::RParen)?;
    Ok(call("locate", span, vec![what, text, from]))
}

/// Parses CASE. A value list, as in `CASE x WHEN 1, 2 THEN …`, becomes a call of `$any`.
fn case(parser: &mut Parser) -> Parsed {
    let case_token = AttachedToken(parser.next_token());
    let mut operand = None;
    if !words(parser, &["WHEN"]) {
        operand = Some(Box::new(parser.parse_expr()?));
        expect(parser, &["WHEN"])?;
    }
    let mut conditions = Vec::new();
    loop {
        let span = parser.peek_token_ref().span;
        let mut condition = parser.parse_expr()?;
        if operand.is_some() && parser.peek_token_ref().token == Token::Comma {
            let mut values = vec![condition];
            while parser.consume_token(&Token::Comma) {
                values.push(parser.parse_expr()?);
            }
            condition = call("$any", span, values);
        }
        expect(parser, &["THEN"])?;
        conditions.push(CaseWhen { condition, result: parser.parse_expr()? });
        if !words(parser, &["WHEN"]) {
            break;
        }
    }
    let else_result = if words(parser, &["ELSE"]) { Some(Box::new(parser.parse_expr()?)) } else { None };
    let end_token = AttachedToken(parser.expect_keyword(Keyword::END)?);
    Ok(Expr::Case { case_token, end_token, operand, conditions, else_result })
}

/// The units that may follow the difference of two times.
const UNITS: [&str; 7] = ["YEAR", "QUARTER", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND"];

/// The maximum lookahead in tokens. It is limited because every opening parenthesis is checked for a time difference.
const DIFFERENCE_TOKENS_MAX: usize = 60;

/// Returns whether the next tokens are a parenthesised difference followed by a unit, as in `(a - b) DAY`.
fn is_difference(parser: &Parser) -> bool {
    if ["SELECT", "WITH"].iter().any(|word| is_word(parser.peek_nth_token_ref(1), word)) {
        return false;
    }
    let mut open = 0;
    let mut subtracts = false;
    for place in 0..DIFFERENCE_TOKENS_MAX {
        match &parser.peek_nth_token_ref(place).token {
            Token::LParen => open += 1,
            Token::RParen => open -= 1,
            Token::Minus if open == 1 => subtracts = true,
            Token::Comma if open == 1 => return false,
            Token::EOF | Token::SemiColon => return false,
            _ => {}
        }
        if open == 0 {
            let unit = parser.peek_nth_token_ref(place + 1);
            return subtracts && UNITS.iter().any(|known| is_word(unit, known));
        }
    }
    false
}

/// Parses `(a - b) DAY [TO SECOND]`, the interval between two times.
fn difference(parser: &mut Parser) -> Parsed {
    let span = parser.next_token().span;
    let inner = parser.parse_expr()?;
    parser.expect_token(&Token::RParen)?;
    let Expr::BinaryOp { left, op: BinaryOperator::Minus, right } = inner else {
        return Ok(Expr::Nested(Box::new(inner)));
    };
    let unit = parser.parse_identifier()?.value;
    if words(parser, &["TO"]) {
        parser.parse_identifier()?;
    }
    Ok(call("$difference", span, vec![*left, *right, text(&unit, span)]))
}

/// Returns the unit of `(a - b) day` as written. After a difference of numbers, it is really a column alias.
pub(crate) fn unit_of_difference(call: &ast::Function) -> Option<&str> {
    let is_difference = call.name.0.first()?.as_ident()?.value == "$difference";
    let FunctionArguments::List(list) = &call.args else { return None };
    match list.args.last()? {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(unit))) if is_difference => match &unit.value {
            Value::SingleQuotedString(unit) => Some(unit),
            _ => None,
        },
        _ => None,
    }
}

/// Parses `x BETWEEN ASYMMETRIC a AND b`, which is the same as plain BETWEEN.
fn between(parser: &mut Parser, left: &Expr, negated: bool) -> Parsed {
    let precedence = GenericDialect {}.prec_value(Precedence::Between);
    let low = Box::new(parser.parse_subexpr(precedence)?);
    expect(parser, &["AND"])?;
    let high = Box::new(parser.parse_subexpr(precedence)?);
    Ok(Expr::Between { expr: Box::new(left.clone()), negated, low, high })
}

/// Parses `pattern [ESCAPE literal]`. Sqlparser would make the comparison in `… ESCAPE '!' = TRUE` part of the clause.
fn pattern_and_escape(parser: &mut Parser) -> Result<(Box<Expr>, Option<Box<Expr>>), ParserError> {
    let pattern = parser.parse_subexpr(GenericDialect {}.prec_value(Precedence::Like))?;
    let escape = words(parser, &["ESCAPE"]).then(|| parser.parse_value()).transpose()?;
    Ok((Box::new(pattern), escape.map(|literal| Box::new(Expr::Value(literal)))))
}

fn like(parser: &mut Parser, left: &Expr, negated: bool) -> Parsed {
    let any = words(parser, &["ANY"]);
    let (pattern, escape_char) = pattern_and_escape(parser)?;
    Ok(Expr::Like { negated, any, expr: Box::new(left.clone()), pattern, escape_char })
}

fn similar_to(parser: &mut Parser, left: &Expr, negated: bool) -> Parsed {
    let (pattern, escape_char) = pattern_and_escape(parser)?;
    Ok(Expr::SimilarTo { negated, expr: Box::new(left.clone()), pattern, escape_char })
}

/// Parses `x ILIKE pattern`, known from other databases, as LIKE with both sides lowercased.
fn like_in_any_case(parser: &mut Parser, left: &Expr, negated: bool) -> Parsed {
    let (pattern, mut escape_char) = pattern_and_escape(parser)?;
    let lower = |expr: Expr| Box::new(call("lower", expr.span(), vec![expr]));
    let expr = lower(left.clone());
    let pattern = lower(*pattern);
    if let Some(Expr::Value(literal)) = escape_char.as_deref_mut()
        && let Value::SingleQuotedString(escape) = &mut literal.value
    {
        *escape = escape.to_lowercase();
    }
    Ok(Expr::Like { negated, any: false, expr, pattern, escape_char })
}

/// Parses `x BETWEEN SYMMETRIC a AND b`.
fn symmetric(parser: &mut Parser, left: &Expr, span: Span) -> Parsed {
    let precedence = GenericDialect {}.prec_value(Precedence::Between);
    let low = parser.parse_subexpr(precedence)?;
    expect(parser, &["AND"])?;
    let high = parser.parse_subexpr(precedence)?;
    Ok(call("$between_symmetric", span, vec![left.clone(), low, high]))
}

/// Parses IS DISTINCT FROM. In `a IS DISTINCT FROM b AND c`, sqlparser would take `b AND c` as the right operand.
fn distinct_from(parser: &mut Parser, left: &Expr, compared: fn(Box<Expr>, Box<Expr>) -> Expr) -> Parsed {
    let right = parser.parse_subexpr(GenericDialect {}.prec_value(Precedence::Eq))?;
    Ok(compared(Box::new(left.clone()), Box::new(right)))
}
