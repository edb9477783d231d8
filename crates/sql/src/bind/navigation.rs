//! Binds the navigation functions in the DEFINE and MEASURES clauses of MATCH_RECOGNIZE, such as `LAST(A.price, 1)` and
//! `MATCH_ROWTIME()`.
//!
//! A plain column reference means the last matched row. The scope lists the columns of the whole match first, then
//! those of each pattern variable.

use std::cell::RefCell;

use datafusion::common::ScalarValue;
use sqlparser::ast::FunctionArgExpr;
use weir_types::Result;

use super::context::{Context, Value};
use crate::error::{invalid, unsupported};
use crate::relations::{Role, column, columns_of, substitute};

/// A reference to a column of a particular row of the match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// Whether `offset` counts from the first row instead of the last.
    pub(crate) first: bool,
    /// The distance from that row, in rows.
    pub(crate) offset: u64,
    /// The column's index in the scope.
    pub(crate) column: usize,
    /// Whether this is the event time of the match, `MATCH_ROWTIME()`.
    pub(crate) is_time: bool,
}

/// The collector for navigation calls. Each distinct step gets a column index after the columns in scope.
#[derive(Debug)]
pub(crate) struct Navigation {
    /// The number of columns in an input row.
    pub(crate) width: usize,
    /// The index of the event-time column, if rows are ordered by event time.
    pub(crate) time: Option<usize>,
    pub(crate) steps: RefCell<Vec<Step>>,
}

impl Navigation {
    fn step(&self, columns: usize, step: Step) -> usize {
        let mut steps = self.steps.borrow_mut();
        let known = steps.iter().position(|known| *known == step);
        columns
            + known.unwrap_or_else(|| {
                steps.push(step);
                steps.len() - 1
            })
    }
}

impl Context<'_> {
    /// Binds a MATCH_RECOGNIZE navigation call. Returns `None` for other functions.
    pub(super) fn navigated(self, name: &str, args: &[&FunctionArgExpr]) -> Result<Option<Value>> {
        let Some(navigation) = self.navigation else { return Ok(None) };
        let columns = self.scope.columns.len();
        let (of, offset) = match (name, args) {
            ("FIRST" | "LAST" | "PREV" | "NEXT", [FunctionArgExpr::Expr(of)]) => {
                (of, if ["PREV", "NEXT"].contains(&name) { 1 } else { 0 })
            }
            ("FIRST" | "LAST" | "PREV" | "NEXT", [FunctionArgExpr::Expr(of), FunctionArgExpr::Expr(offset)]) => {
                let offset = match self.bind(offset)?.as_literal() {
                    Some(ScalarValue::Int32(Some(offset))) => u64::try_from(*offset).ok(),
                    _ => None,
                };
                let wrong =
                    || invalid(self.at, format!("the second argument of {name} must be a row count of 0 or more"));
                (of, offset.ok_or_else(wrong)?)
            }
            ("FIRST" | "LAST" | "PREV" | "NEXT", _) => {
                let hint = format!("Write {name}(A.price) or {name}(A.price, 1).");
                return Err(invalid(self.at, format!("{name} takes a value and a number of rows")).with_hint(hint));
            }
            ("MATCH_ROWTIME", []) => return self.match_time(navigation).map(Some),
            ("MATCH_ROWTIME", [FunctionArgExpr::Expr(time)]) => {
                let named =
                    crate::relations::column_index(&self.bind(time)?.expr).map(|index| index % navigation.width);
                if named.is_none() || named != navigation.time {
                    return Err(invalid(self.at, format!("{time} is not the event time by which rows are ordered"))
                        .with_hint("Write MATCH_ROWTIME()."));
                }
                return self.match_time(navigation).map(Some);
            }
            ("MATCH_PROCTIME", []) => return self.call("proctime", Vec::new()).map(Some),
            ("CLASSIFIER" | "MATCH_NUMBER", _) => {
                return Err(unsupported(
                    self.at,
                    name,
                    "Flink does not support it either: each match produces one row, with known variables.",
                ));
            }
            _ => return Ok(None),
        };
        if ["PREV", "NEXT"].contains(&name) && offset > 0 {
            let hint = "Flink does not support it either. Write LAST(price, 1) for the previous row of the match, or \
                 LAST(A.price, 1) for the previous row of A.";
            return Err(unsupported(self.at, name, hint));
        }
        let value = Self { navigation: None, calls: None, scalars: None, ..self }.bind(of)?;
        let mut variables = Vec::new();
        columns_of(&value.expr, &mut |index| variables.push(index / navigation.width));
        variables.dedup();
        if variables.len() > 1 {
            return Err(invalid(self.at, format!("{name} must refer to a single pattern variable"))
                .with_hint(format!("Write {name}(A.price) * {name}(B.tax).")));
        }
        let expr = substitute(&value.expr, &mut |index| {
            let step = Step { first: name == "FIRST", offset, column: index, is_time: false };
            column(navigation.step(columns, step))
        });
        Ok(Some(Value { expr, nullable: true, ..value }))
    }

    /// Binds `MATCH_ROWTIME()`, the event time of the last matched row.
    fn match_time(self, navigation: &Navigation) -> Result<Value> {
        let Some(time) = navigation.time else {
            return Err(invalid(self.at, "MATCH_ROWTIME requires rows ordered by event time")
                .with_hint("Write MATCH_PROCTIME()."));
        };
        debug_assert!(self.scope.columns[time].role != Role::Proctime);
        let step = Step { first: false, offset: 0, column: time, is_time: true };
        let place = navigation.step(self.scope.columns.len(), step);
        Ok(Value::new(column(place), self.scope.columns[time].data_type.clone(), false))
    }
}
