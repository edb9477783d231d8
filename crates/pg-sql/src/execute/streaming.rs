//! The operators that process one input row at a time.

use std::sync::Arc;

use weir_pg_types::{Body, Datum, Function, Result, SqlState, Values};

use super::compiler::Compiler;
use super::expression::{Expression, Signature, assign_values};
use super::frame::{Frame, Input, Operator};
use crate::plan::{ColumnId, Expr, FunctionCall, Relation};

struct Filter {
    condition: Expression,
    input: Input,
}

struct Project {
    columns: Vec<ColumnId>,
    values: Vec<Expression>,
    input: Input,
}

struct ProjectSet {
    calls: Vec<SetCall>,
    ordinality: Option<ColumnId>,
    /// The number of rows that the calls have given for the current input row.
    row_count: i64,
    arguments: Vec<Datum>,
    input: Input,
}

struct SetCall {
    column: ColumnId,
    function: Arc<Function>,
    signature: Signature,
    arguments: Vec<Expression>,
    /// The remaining rows, until their end has been seen.
    values: Option<Values>,
}

struct Limit {
    offset: Option<Expression>,
    count: Option<Expression>,
    ties: Vec<Expression>,
    rows_to_skip: u64,
    rows_to_return: u64,
    /// The values of `ties` in the last row within the count, once it has been returned.
    last_key: Vec<Datum>,
    key: Vec<Datum>,
    input: Input,
}

impl Compiler {
    pub(super) fn filter(&mut self, input: &Relation, condition: &Expr) -> Result<Input> {
        Ok(Box::new(Filter { condition: self.expression(condition)?, input: self.relation(input)? }))
    }

    pub(super) fn project(&mut self, input: &Relation, columns: &[(ColumnId, Expr)]) -> Result<Input> {
        Ok(Box::new(Project {
            columns: columns.iter().map(|(column, _)| *column).collect(),
            values: self.expressions(columns.iter().map(|(_, value)| value))?,
            input: self.relation(input)?,
        }))
    }

    pub(super) fn project_set(
        &mut self,
        input: &Relation,
        calls: &[(ColumnId, FunctionCall)],
        ordinality: Option<ColumnId>,
    ) -> Result<Input> {
        let calls = calls.iter().map(|(column, call)| {
            Ok(SetCall {
                column: *column,
                function: Arc::clone(&call.function),
                signature: Signature::new(&call.arguments, self.column_type(*column)),
                arguments: self.expressions(&call.arguments)?,
                values: None,
            })
        });
        let calls = calls.collect::<Result<_>>()?;
        Ok(Box::new(ProjectSet {
            calls,
            ordinality,
            row_count: 0,
            arguments: Vec::new(),
            input: self.relation(input)?,
        }))
    }

    pub(super) fn limit(
        &mut self,
        input: &Relation,
        offset: Option<&Expr>,
        count: Option<&Expr>,
        ties: &[Expr],
    ) -> Result<Input> {
        Ok(Box::new(Limit {
            offset: self.optional(offset)?,
            count: self.optional(count)?,
            ties: self.expressions(ties)?,
            rows_to_skip: 0,
            rows_to_return: 0,
            last_key: Vec::new(),
            key: Vec::new(),
            input: self.relation(input)?,
        }))
    }
}

impl Operator for Filter {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        while self.input.next(frame)? {
            if self.condition.holds(frame)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Operator for Project {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        if !self.input.next(frame)? {
            return Ok(false);
        }
        for (column, value) in self.columns.iter().zip(&self.values) {
            frame[*column] = value.evaluate(frame)?;
        }
        Ok(true)
    }
}

impl SetCall {
    fn start(&mut self, frame: &mut Frame, arguments: &mut Vec<Datum>) -> Result<()> {
        assign_values(&self.arguments, frame, arguments)?;
        let call = self.signature.call(arguments, &frame.context);
        self.values = match &self.function.body {
            Body::Set(_) if self.function.is_strict && arguments.iter().any(Datum::is_null) => None,
            Body::Set(body) => Some(body(&call)?),
            _ => Some(Box::new(std::iter::once(self.function.evaluate(&call)))),
        };
        Ok(())
    }
}

impl Operator for ProjectSet {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        self.calls.iter_mut().for_each(|call| call.values = None);
        self.input.open(frame)
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        loop {
            frame.cancellation.check()?;
            let mut has_row = false;
            for call in &mut self.calls {
                let value = call.values.as_mut().and_then(Iterator::next).transpose()?;
                match value {
                    Some(_) => has_row = true,
                    None => call.values = None,
                }
                frame[call.column] = value.unwrap_or_default();
            }
            if has_row {
                self.row_count += 1;
                frame.write(self.ordinality.as_slice(), [self.row_count.into()]);
                return Ok(true);
            }
            if !self.input.next(frame)? {
                return Ok(false);
            }
            self.row_count = 0;
            self.calls.iter_mut().try_for_each(|call| call.start(frame, &mut self.arguments))?;
        }
    }
}

/// Evaluates the argument of `LIMIT` or `OFFSET`.
fn row_count(count: Option<&Expression>, clause: &str, state: SqlState, frame: &mut Frame) -> Result<Option<u64>> {
    let count = count.map(|count| count.evaluate(frame)).transpose()?.and_then(|count| count.as_int());
    count.map(u64::try_from).transpose().map_err(|_| state.error(format!("{clause} must not be negative")))
}

impl Operator for Limit {
    fn open(&mut self, frame: &mut Frame) -> Result<()> {
        let offset = row_count(self.offset.as_ref(), "OFFSET", SqlState::INVALID_ROW_COUNT_IN_OFFSET, frame)?;
        let count = row_count(self.count.as_ref(), "LIMIT", SqlState::INVALID_ROW_COUNT_IN_LIMIT, frame)?;
        self.rows_to_skip = offset.unwrap_or(0);
        self.rows_to_return = count.unwrap_or(u64::MAX);
        self.last_key.clear();
        if self.rows_to_return == 0 { Ok(()) } else { self.input.open(frame) }
    }

    fn next(&mut self, frame: &mut Frame) -> Result<bool> {
        if self.rows_to_return == 0 {
            if self.last_key.is_empty() || !self.input.next(frame)? {
                return Ok(false);
            }
            assign_values(&self.ties, frame, &mut self.key)?;
            return Ok(self.key == self.last_key);
        }
        for _ in 0..=std::mem::take(&mut self.rows_to_skip) {
            if !self.input.next(frame)? {
                return Ok(false);
            }
        }
        self.rows_to_return -= 1;
        if self.rows_to_return == 0 {
            assign_values(&self.ties, frame, &mut self.last_key)?;
        }
        Ok(true)
    }
}
