//! Processes the SELECT list: expands wildcards, names the columns, and rejects unsupported SELECT syntax.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use arrow::datatypes::{DataType, FieldRef};
use sqlparser::ast::{self, Ident, Select, SelectItem, SelectItemQualifiedWildcardKind, Spanned, Visitor};
use sqlparser::tokenizer::Location;
use weir_sql_visit::SyntaxTree;
use weir_types::Result;

use super::binder::{Binder, Source};
use crate::bind::aggregates::is_aggregate;
use crate::bind::{Context, Value};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::{Column, Role, column, column_index, columns_of, substitute};
use crate::syntax::clauses::unit_of_difference;
use crate::syntax::data_type::{NESTED_MAX, nesting};

impl Binder<'_> {
    /// Returns the SELECT list with its wildcards expanded.
    pub(crate) fn expand<'e>(
        &self,
        projection: &'e [SelectItem],
        source: &Source,
        at: Location,
    ) -> Result<Vec<Item<'e>>> {
        let mut items: Vec<Item<'e>> = Vec::new();
        for item in projection {
            match item {
                SelectItem::UnnamedExpr(expr) => {
                    items.push(Item {
                        name: implied_name(expr),
                        expr: ItemExpr::Ast(expr),
                        at: start(expr.span(), at),
                    });
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    let name = Some(alias.value.clone());
                    items.push(Item { name, expr: ItemExpr::Ast(expr), at: start(expr.span(), at) });
                }
                SelectItem::ExprWithAliases { expr, .. } => {
                    return Err(unsupported(
                        start(expr.span(), at),
                        "more than one alias for an expression",
                        "Give one.",
                    ));
                }
                SelectItem::Wildcard(options) => {
                    plain_wildcard(options, at)?;
                    let of_column = |index: usize| Item::of_column(index, &source.rel.columns[index], at);
                    add(&mut items, source.all_columns().into_iter().map(of_column));
                }
                SelectItem::QualifiedWildcard(kind, options) => {
                    plain_wildcard(options, at)?;
                    self.expand_qualified(kind, source, at, &mut items)?;
                }
            }
            if items.len() > COLUMNS_MAX {
                return Err(invalid(at, format!("SELECT returns more than {COLUMNS_MAX} columns")));
            }
        }
        Ok(items)
    }

    /// Expands `alias.*` to the columns of a relation, or `row_column.*` to the fields of a ROW.
    fn expand_qualified(
        &self,
        kind: &SelectItemQualifiedWildcardKind,
        source: &Source,
        at: Location,
        items: &mut Vec<Item<'_>>,
    ) -> Result<()> {
        let SelectItemQualifiedWildcardKind::ObjectName(name) = kind else {
            return Err(unsupported(at, "* on an expression", "List the columns explicitly."));
        };
        let parts: Vec<Ident> = name.0.iter().filter_map(|part| part.as_ident().cloned()).collect();
        let at = parts.first().map_or(at, |part| start(part.span, at));
        let cx = self.uncorrelated_context(source.scope(), at);
        if let [alias] = parts.as_slice()
            && let Some(relation) = cx.relation(&alias.value)?
        {
            let of_column = |index: &usize| Item::of_column(*index, &source.rel.columns[*index], at);
            add(items, relation.columns.iter().map(of_column));
            return Ok(());
        }
        let path = match parts.as_slice() {
            [only] => ast::Expr::Identifier(only.clone()),
            _ => ast::Expr::CompoundIdentifier(parts),
        };
        let row = cx.bind(&path)?;
        let DataType::Struct(fields) = row.data_type.clone() else {
            return Err(invalid(at, format!("{path} is {}: it has no columns", row.type_name())));
        };
        let field = |field: &FieldRef| {
            let value = cx.field(row.clone(), field.name())?;
            Ok(Item { name: Some(field.name().clone()), expr: ItemExpr::Bound(value), at })
        };
        add(items, fields.iter().map(field).collect::<Result<Vec<_>>>()?);
        Ok(())
    }
}

/// Appends the columns of a `*`. As in Flink, a duplicate name gets a numeric suffix: `id, id0`.
fn add<'e>(items: &mut Vec<Item<'e>>, columns: impl IntoIterator<Item = Item<'e>>) {
    let mut taken: BTreeSet<String> = items.iter().filter_map(|item| item.name.clone()).collect();
    for mut column in columns {
        let name = column.name.take().unwrap_or_default();
        let numbered = (0..).map(|number| format!("{name}{number}"));
        column.name = std::iter::once(name.clone()).chain(numbered).find(|name| taken.insert(name.clone()));
        items.push(column);
    }
}

/// One column of a SELECT.
pub(crate) struct Item<'e> {
    name: Option<String>,
    pub(crate) expr: ItemExpr<'e>,
    pub(crate) at: Location,
}

/// The expression of a SELECT item: either as written, or already bound if it comes from a wildcard.
pub(crate) enum ItemExpr<'e> {
    Ast(&'e ast::Expr),
    Bound(Value),
}

impl Item<'_> {
    /// Binds the item in a scope where the columns of its source start at index `first`.
    pub(crate) fn bind(&self, cx: Context<'_>, first: usize) -> Result<Value> {
        match &self.expr {
            ItemExpr::Ast(expr) => cx.bind(expr),
            ItemExpr::Bound(value) => {
                let expr = substitute(&value.expr, &mut |index| column(first + index));
                Ok(Value { expr, ..value.clone() })
            }
        }
    }

    /// Creates an unnamed item for a bound value.
    pub(crate) fn unnamed(value: Value, at: Location) -> Self {
        Item { name: None, expr: ItemExpr::Bound(value), at }
    }

    /// Returns the item's alias or implied name, if any.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Creates an item that selects a column of the source.
    pub(crate) fn of_column(index: usize, found: &Column, at: Location) -> Self {
        let value = Value::of_column(index, found);
        Item { name: Some(found.name.clone()), expr: ItemExpr::Bound(value), at }
    }

    /// Returns the name of the output column. As in Flink, an unnamed item is called `EXPR$<index>`.
    pub(crate) fn name_at(&self, index: usize) -> String {
        self.name.clone().unwrap_or_else(|| format!("EXPR${index}"))
    }

    /// Returns the item's output column.
    pub(crate) fn column(&self, index: usize, value: &Value, input: &[Column]) -> Result<Column> {
        let name = self.name_at(index);
        let mut weight = 0_u32;
        columns_of(&value.expr, &mut |index| weight = weight.saturating_add(input[index].weight));
        if nesting(&value.data_type) > NESTED_MAX {
            return Err(invalid(self.at, format!("column {name} nests more than {NESTED_MAX} types")));
        }
        let role = Role::of(&value.expr, input);
        let data_type = value.data_type.clone();
        let nullable = value.nullable;
        let written = if let ItemExpr::Ast(expr) = self.expr { Some(expr) } else { None };
        let length = crate::bind::lengths::of(written, value, input);
        let source = column_index(&value.expr).map(|index| &input[index]);
        let is_shown_local = source.is_some_and(|source| source.is_shown_local);
        let is_listed_without_null = source.is_some_and(|source| source.is_listed_without_null);
        Ok(Column {
            name,
            data_type,
            nullable,
            is_listed_without_null,
            role,
            length,
            is_shown_local,
            lossy_type: value.lossy_type,
            at: Some(self.at),
            weight: weight.max(1),
        })
    }
}

/// The maximum number of columns in a SELECT. Each view that selects `*` twice doubles the count.
const COLUMNS_MAX: usize = 4_000;

/// Returns the name implied by an expression without an alias, such as a column or field reference.
fn implied_name(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Identifier(name) => Some(name.value.clone()),
        ast::Expr::CompoundIdentifier(parts) => parts.last().map(|part| part.value.clone()),
        ast::Expr::Nested(inner) => implied_name(inner),
        ast::Expr::Function(call) => unit_of_difference(call).map(str::to_owned),
        _ => None,
    }
}

fn plain_wildcard(options: &ast::WildcardAdditionalOptions, at: Location) -> Result<()> {
    let ast::WildcardAdditionalOptions {
        wildcard_token,
        opt_ilike,
        opt_exclude,
        opt_except,
        opt_replace,
        opt_rename,
        opt_alias,
    } = options;
    let extra = opt_ilike.is_some()
        || opt_exclude.is_some()
        || opt_except.is_some()
        || opt_replace.is_some()
        || opt_rename.is_some()
        || opt_alias.is_some();
    refuse_if(
        extra,
        start(wildcard_token.0.span, at),
        "* with EXCEPT, REPLACE or a similar modifier",
        "List the columns explicitly.",
    )
}

pub(crate) fn refuse_exotic(select: &Select, at: Location) -> Result<()> {
    let Select {
        select_token: _,
        optimizer_hints: _,
        distinct,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection: _,
        exclude,
        into,
        from: _,
        lateral_views,
        prewhere,
        selection: _,
        connect_by,
        group_by: _,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window: _,
        qualify: _,
        window_before_qualify: _,
        value_table_mode,
        flavor,
    } = select;
    if let Some(ast::Distinct::On(keys)) = distinct {
        let keys = keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let hint = format!(
            "To keep one row for each key, end the SELECT with QUALIFY ROW_NUMBER() OVER (PARTITION BY {keys} ORDER BY …) = 1."
        );
        return Err(unsupported(at, "DISTINCT ON", hint));
    }
    refuse_if(top.is_some(), at, "TOP", "End the query with LIMIT and the number of rows.")?;
    refuse_if(select_modifiers.is_some() || exclude.is_some(), at, "this modifier of SELECT", "Remove it.")?;
    refuse_if(into.is_some(), at, "SELECT INTO", "Write INSERT INTO t SELECT ….")?;
    refuse_if(
        !lateral_views.is_empty() || prewhere.is_some() || !connect_by.is_empty(),
        at,
        "LATERAL VIEW, PREWHERE and CONNECT BY",
        "Remove it.",
    )?;
    refuse_if(
        !cluster_by.is_empty() || !distribute_by.is_empty() || !sort_by.is_empty(),
        at,
        "CLUSTER BY, DISTRIBUTE BY and SORT BY",
        "Remove it.",
    )?;
    refuse_if(
        value_table_mode.is_some() || *flavor != ast::SelectFlavor::Standard,
        at,
        "this form of SELECT",
        "Write SELECT … FROM ….",
    )
}

/// Returns whether a SELECT item contains an aggregate call or, with `overs`, an OVER call. Ignores subqueries.
pub(crate) fn looks_around(item: &SelectItem, overs: bool) -> bool {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => calls_aggregates(expr, overs),
        _ => false,
    }
}

pub(crate) fn calls_aggregates(expr: &ast::Expr, overs: bool) -> bool {
    expr.walk(&mut Calls { overs, depth: 0 }).is_break()
}

/// A visitor that stops at the first aggregate call or, with `overs`, OVER call.
struct Calls {
    overs: bool,
    /// The current subquery nesting depth.
    depth: u32,
}

impl Visitor for Calls {
    type Break = ();

    fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        match expr {
            ast::Expr::Function(function) if self.depth == 0 => match (&function.over, is_aggregate(&function.name)) {
                (Some(_), _) if self.overs => ControlFlow::Break(()),
                (None, true) => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            },
            _ => ControlFlow::Continue(()),
        }
    }
}
