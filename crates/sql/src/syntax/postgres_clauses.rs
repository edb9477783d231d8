//! Rewrites the query of a materialized view so that its clauses mean to Weir's binder what they mean to PostgreSQL.
//!
//! Names are folded, result columns are named, the order of NULL is spelt out, and `DISTINCT ON` and some aggregates are
//! replaced with equivalents. [`crate::bind::postgres`] handles the expressions.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use sqlparser::ast::{
    self, BinaryOperator, Distinct, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Ident, ObjectName, ObjectNamePart, OrderByExpr, OrderByKind, OrderByOptions, OrderBySort, Query,
    Select, SelectItem, SetExpr, Spanned, Value, VisitorMut, WindowSpec, WindowType,
};
use weir_sql_visit::SyntaxTree;

use super::clauses::{arguments, call, unit_of_difference};
use super::dialect::{PARTITIONED_PREFIX, TABLE_PREFIX};
use super::places::DATABASE;
use super::script::parse_expression;

/// The internal function that returns the text of a value in the result of `json_agg`.
pub(crate) const JSON_ELEMENT: &str = "$json_element";

/// The text of a member of `json_object_agg`, from its key and its value.
const JSON_MEMBER: &str =
    "to_json(json_extract_path_text(json_build_array($1), '0'))::text || ' : ' || coalesce(to_json($2)::text, 'null')";

/// Folds unquoted names to lower case, unless a table of the statement or one of its columns is spelt that way.
pub(crate) struct NameFolder {
    pub(crate) cased_names: BTreeSet<String>,
}

impl NameFolder {
    pub(crate) fn fold(&self, name: &mut Ident) {
        let is_generated = name.value.contains('$') || [TABLE_PREFIX, PARTITIONED_PREFIX].contains(&&*name.value);
        if name.quote_style.is_none() && !is_generated && !self.cased_names.contains(&name.value) {
            name.value.make_ascii_lowercase();
        }
    }
}

impl VisitorMut for NameFolder {
    type Break = ();

    fn pre_visit_ident(&mut self, name: &mut Ident) -> ControlFlow<()> {
        self.fold(name);
        ControlFlow::Continue(())
    }
}

/// Returns the rewritten query. The calls for which `is_user_function` holds are left as they are.
pub(crate) fn rewritten(
    query: &Query,
    folder: &mut NameFolder,
    is_user_function: &dyn Fn(&ObjectName) -> bool,
) -> Query {
    let mut query = query.clone();
    let _never_breaks = query.walk_mut(folder);
    let _never_breaks = query.walk_mut(&mut ColumnNamer);
    let _never_breaks = query.walk_mut(&mut ClauseRewriter { is_user_function });
    query
}

struct ColumnNamer;

impl VisitorMut for ColumnNamer {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        name_columns(&mut select.projection);
        ControlFlow::Continue(())
    }
}

struct ClauseRewriter<'a> {
    is_user_function: &'a dyn Fn(&ObjectName) -> bool,
}

impl VisitorMut for ClauseRewriter<'_> {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        replace_distinct_on(query);
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &mut ObjectName) -> ControlFlow<()> {
        if let [ObjectNamePart::Identifier(schema), _] = name.0.as_mut_slice()
            && schema.value == "public"
        {
            DATABASE.clone_into(&mut schema.value);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_order_by_expr(&mut self, key: &mut OrderByExpr) -> ControlFlow<()> {
        let is_descending = key.options.sort == Some(OrderBySort::Desc);
        key.options.nulls_first.get_or_insert(is_descending);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Function(function) = expr
            && !(self.is_user_function)(&function.name)
        {
            sort_distinct_values(function);
            if let Some(equivalent) = equivalent_call(function) {
                *expr = equivalent;
            }
        }
        ControlFlow::Continue(())
    }
}

/// Gives each computed column an alias. A table cannot have two columns of one name, so a repeated name gets a number.
fn name_columns(items: &mut [SelectItem]) {
    let is_column = |expr: &Expr| matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
    let is_named = |item: &&SelectItem| !matches!(item, SelectItem::UnnamedExpr(expr) if !is_column(expr));
    let mut taken: BTreeSet<String> = items.iter().filter(is_named).filter_map(item_name).collect();
    for item in items {
        let SelectItem::UnnamedExpr(expr) = item else { continue };
        if is_column(expr) {
            continue;
        }
        let name = column_name(expr);
        let numbered = (0..).map(|number| format!("{name}{number}"));
        let name = std::iter::once(name.clone()).chain(numbered).find(|name| taken.insert(name.clone()));
        let alias = Ident::with_quote_and_span('"', expr.span(), name.unwrap_or_default());
        *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
    }
}

fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias.value.clone()),
        SelectItem::UnnamedExpr(expr) => Some(column_name(expr)),
        _ => None,
    }
}

/// Returns the name that a query gives an expression. The parts that may have Flink's syntax are reduced to their names first.
fn column_name(expr: &Expr) -> String {
    let mut reduced = expr.clone();
    reduced.rewrite_expressions(|part| {
        let name = match &*part {
            Expr::Identifier(name) => Some(name.value.clone()),
            Expr::CompoundIdentifier(names) => names.last().map(|name| name.value.clone()),
            Expr::Function(function) => unit_of_difference(function)
                .map(str::to_owned)
                .or_else(|| Some(function.name.0.last()?.as_ident()?.value.trim_start_matches('$').to_lowercase())),
            Expr::Subquery(query) => query.body.as_select().and_then(|select| item_name(select.projection.first()?)),
            Expr::Exists { negated: false, .. } => Some("exists".to_owned()),
            _ => None,
        };
        if let Some(name) = name {
            *part = Expr::Identifier(Ident::with_quote('"', name));
        }
    });
    weir_pg_sql::bind::column_name(&reduced.to_string()).as_deref().unwrap_or("?column?").to_owned()
}

/// Rewrites `DISTINCT ON (keys) … ORDER BY keys, rest` as `QUALIFY ROW_NUMBER() OVER (PARTITION BY keys ORDER BY rest) = 1`.
fn replace_distinct_on(query: &mut Query) {
    let SetExpr::Select(select) = &mut *query.body else { return };
    let (Some(Distinct::On(keys)), None) = (&select.distinct, &select.qualify) else { return };
    let Some(OrderByKind::Expressions(order)) = query.order_by.as_ref().map(|order_by| &order_by.kind) else { return };
    let partition_by: Vec<Expr> = keys.iter().map(|key| selected(key, &select.projection)).collect();
    let order = order.iter().map(|key| OrderByExpr { expr: selected(&key.expr, &select.projection), ..key.clone() });
    let (leading, rest): (Vec<_>, Vec<_>) = order.partition(|key| partition_by.contains(&key.expr));
    let order_by = if rest.is_empty() { leading } else { rest };
    let mut rank = call("row_number", select.select_token.0.span, Vec::new());
    if let Expr::Function(function) = &mut rank {
        let window = WindowSpec { window_name: None, partition_by, order_by, window_frame: None };
        function.over = Some(WindowType::WindowSpec(window));
    }
    let one = Expr::value(Value::Number("1".to_owned(), false));
    select.qualify = Some(Expr::BinaryOp { left: Box::new(rank), op: BinaryOperator::Eq, right: Box::new(one) });
    select.distinct = None;
    if query.limit_clause.is_none() && query.fetch.is_none() {
        query.order_by = None;
    }
}

/// Returns the selected expression that a sort key refers to by its alias or position, or else the key.
fn selected(key: &Expr, items: &[SelectItem]) -> Expr {
    let item = match key {
        Expr::Identifier(name) => items
            .iter()
            .find(|item| matches!(item, SelectItem::ExprWithAlias { alias, .. } if alias.value == name.value)),
        Expr::Value(value) => value.to_string().parse().ok().and_then(|it: usize| items.get(it.checked_sub(1)?)),
        _ => None,
    };
    match item {
        Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) => expr.clone(),
        _ => key.clone(),
    }
}

/// Adds the order in which PostgreSQL collects the values of an aggregate with DISTINCT.
fn sort_distinct_values(function: &mut ast::Function) {
    let is_collection = ["array_agg", "jsonb_agg", "string_agg"].contains(&&*function.name.to_string());
    let value = arguments(function).first().copied().filter(|_| is_collection).cloned();
    if let (Some(expr), FunctionArguments::List(list)) = (value, &mut function.args)
        && list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
        && list.clauses.is_empty()
    {
        let options = OrderByOptions { sort: None, nulls_first: Some(false) };
        list.clauses.push(FunctionArgumentClause::OrderBy(vec![OrderByExpr { expr, options, with_fill: None }]));
    }
}

/// Expresses a function of PostgreSQL with those that jobs have.
fn equivalent_call(function: &ast::Function) -> Option<Expr> {
    let name = function.name.0.last()?.as_ident()?;
    let renamed = |new: &str| ast::Function { name: vec![Ident::with_span(name.span, new)].into(), ..function.clone() };
    let is_ascending = |key: &OrderByExpr| key.options.sort != Some(OrderBySort::Desc);
    let equivalent = match (name.value.as_str(), function.within_group.as_slice()) {
        // The narrower types of earlier releases apply only to Flink's dialect.
        ("$legacy", _) => return arguments(function).first().copied().cloned(),
        ("bool_and" | "every", _) => renamed("min"),
        ("bool_or", _) => renamed("max"),
        ("statement_timestamp" | "transaction_timestamp", _) => renamed("now"),
        ("jsonb_agg", _) => return Some(call("to_jsonb", name.span, vec![Expr::Function(renamed("array_agg"))])),
        (aggregate @ ("json_agg" | "json_agg_strict"), _) => {
            let [value] = arguments(function)[..] else { return None };
            let elements = collected(renamed("array_agg"), call(JSON_ELEMENT, name.span, vec![value.clone()]))?;
            let null = if aggregate == "json_agg" { ", 'null'" } else { "" };
            let text = format!(r"('[' || regexp_replace(array_to_string($1, ', '{null}), '^\n ', '') || ']')::json");
            return filled(&text, &[&elements]);
        }
        (aggregate @ ("json_object_agg" | "jsonb_object_agg"), _) => {
            let [key, value] = arguments(function)[..] else { return None };
            let members = collected(renamed("array_agg"), filled(JSON_MEMBER, &[key, value])?)?;
            // A NULL key makes the text invalid, and is an error in a query too.
            let result = aggregate.trim_end_matches("_object_agg");
            return filled(&format!("('{{ ' || array_to_string($1, ', ', 'null') || ' }}')::{result}"), &[&members]);
        }
        ("json_object_agg_strict", _) => {
            let [key, value] = arguments(function)[..] else { return None };
            let member =
                format!("CASE WHEN $1 IS NULL THEN 'null' WHEN to_json($2) IS NOT NULL THEN {JSON_MEMBER} END");
            let members = collected(renamed("array_agg"), filled(&member, &[key, value])?)?;
            return filled("('{ ' || array_to_string($1, ', ') || ' }')::json", &[&members]);
        }
        ("percentile_cont", [key]) if is_ascending(key) => {
            let mut percentile = ast::Function { within_group: Vec::new(), ..renamed("percentile") };
            let FunctionArguments::List(list) = &mut percentile.args else { return None };
            list.args.insert(0, FunctionArg::Unnamed(FunctionArgExpr::Expr(key.expr.clone())));
            percentile
        }
        _ => return None,
    };
    Some(Expr::Function(equivalent))
}

/// Replaces the arguments of an aggregate with one value. Returns `None` with DISTINCT, which applies to the arguments.
fn collected(mut aggregate: ast::Function, value: Expr) -> Option<Expr> {
    let FunctionArguments::List(list) = &mut aggregate.args else { return None };
    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(value))];
    (list.duplicate_treatment != Some(DuplicateTreatment::Distinct)).then_some(Expr::Function(aggregate))
}

/// Parses an expression, and replaces `$1` to `$n` with the operands.
fn filled(text: &str, operands: &[&Expr]) -> Option<Expr> {
    let mut expr = parse_expression(text).ok()?;
    expr.rewrite_expressions(|part| {
        let Expr::Value(ast::ValueWithSpan { value: Value::Placeholder(name), .. }) = &*part else { return };
        if let Some((_, operand)) = (1..).zip(operands).find(|(number, _)| *name == format!("${number}")) {
            *part = Expr::Nested(Box::new((*operand).clone()));
        }
    });
    Some(expr)
}
