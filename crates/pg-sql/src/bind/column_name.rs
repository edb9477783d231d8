//! Derives the name of a column from an expression without an alias.

use std::sync::Arc;

use sqlparser::ast::{AccessExpr, Expr, Value};

use super::Binder;
use super::type_name::base_name;
use crate::syntax::{Form, name_parts};

/// A name, and whether a cast around its expression keeps it.
struct Name {
    text: String,
    is_strong: bool,
}

impl Binder<'_> {
    /// Returns the name of the expression that was bound last.
    pub(super) fn column_name(&self, expr: &Expr) -> Arc<str> {
        self.derive_name(expr).map_or_else(|| "?column?".into(), |name| name.text.into())
    }

    fn derive_name(&self, expr: &Expr) -> Option<Name> {
        let strong = |text: &str| Some(Name { text: text.to_owned(), is_strong: true });
        let inherited = |inner: Option<&Expr>, text: Option<String>| {
            let name = inner.and_then(|inner| self.derive_name(inner)).filter(|name| name.is_strong);
            name.or(text.map(|text| Name { text, is_strong: false }))
        };
        match expr {
            Expr::Identifier(name) => strong(&name.value),
            Expr::CompoundIdentifier(parts) => strong(&parts.last()?.value),
            Expr::QualifiedWildcard(name, _) => strong(&name_parts(name).pop()?),
            Expr::CompoundFieldAccess { root, access_chain } => {
                let field = access_chain.iter().rev().find_map(|access| match access {
                    AccessExpr::Dot(field) => self.derive_name(field),
                    AccessExpr::Subscript(_) => None,
                });
                field.or_else(|| self.derive_name(root))
            }
            Expr::Function(function) => match Form::of(function) {
                Some((Form::BetweenSymmetric, _)) => None,
                Some((form, _)) if form.name().starts_with("json ") => strong(&form.name().replace(' ', "_")),
                Some((Form::Foreign, operands)) => strong(&foreign_text(&operands)?.split('(').next()?.to_lowercase()),
                _ => strong(&name_parts(&function.name).pop()?),
            },
            Expr::Cast { expr, data_type, .. } => inherited(Some(expr), base_name(data_type)),
            Expr::Case { else_result, .. } => inherited(else_result.as_deref(), Some("case".to_owned())),
            Expr::Value(value) if matches!(value.value, Value::NationalStringLiteral(_)) => {
                inherited(None, Some("bpchar".to_owned()))
            }
            Expr::Collate { expr, .. } => self.derive_name(expr),
            Expr::Subquery(_) => strong(&self.subquery_name),
            Expr::Exists { .. } => strong("exists"),
            Expr::Array(_) => strong("array"),
            Expr::Tuple(_) => strong("row"),
            _ => None,
        }
    }
}

/// Returns the text of a [`Form::Foreign`].
pub(super) fn foreign_text<'a>(operands: &[&'a Expr]) -> Option<&'a str> {
    let Expr::Value(value) = operands.first()? else { return None };
    if let Value::SingleQuotedString(text) = &value.value { Some(text) } else { None }
}
