//! Binds `TO_CHANGELOG` and `FROM_CHANGELOG`, which convert between the changes of a table and rows that describe them.
//!
//! ```text
//! TO_CHANGELOG:    changes ─▶ Conversion (adds the kind) ─▶ Calc (kind to code)
//! FROM_CHANGELOG:  rows ─▶ Calc (code to kind) ─▶ Conversion, or for upserts the last row of each key
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Case, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::changelog::Changelog;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::{CHANGE_KINDS, ChangeConversion};
use weir_types::{Error, Result};

use super::binder::Binder;
use crate::bind::{Context, Scope};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::over::is_append_only;
use crate::relations::simplify::simplify;
use crate::relations::{Column, Kind, Rel, Role, Table, column, column_index, internal};
use crate::tables::upsert::{last_of_each_key, latest_rows};

const TO: &str = "TO_CHANGELOG";
const FROM: &str = "FROM_CHANGELOG";
/// The positions of the kinds in [`CHANGE_KINDS`].
const UPDATE_BEFORE: i8 = 1;
const UPDATE_AFTER: i8 = 2;
pub(super) const DELETE: i8 = 3;
pub(super) const KIND_COLUMN: &str = "$change";

/// A call of either function.
struct Call<'e> {
    name: &'static str,
    at: Location,
    input: Arc<Rel>,
    partition: Vec<usize>,
    op_column: String,
    /// The keys of `op_mapping`, each split at its commas, with their values.
    mapping: Option<Vec<(Vec<String>, String)>>,
    /// `produces_full_deletes` or `error_handling`.
    mode: Option<&'e ast::Expr>,
}

impl Binder<'_> {
    /// Binds a table function, or returns `None` if `name` is neither of the two.
    pub(super) fn changelog_function(
        &self,
        name: &str,
        call: &ast::Function,
        at: Location,
    ) -> Result<Option<Arc<Rel>>> {
        match name {
            TO => self.changes_as_rows(&self.bind_call(TO, "produces_full_deletes", call, at)?).map(Some),
            FROM => self.rows_as_changes(&self.bind_call(FROM, "error_handling", call, at)?).map(Some),
            _ => Ok(None),
        }
    }

    fn bind_call<'e>(&self, name: &'static str, mode: &str, call: &'e ast::Function, at: Location) -> Result<Call<'e>> {
        let [input, op, mapping, mode] = arguments(name, ["input", "op", "op_mapping", mode], call, at)?;
        let input = input.ok_or_else(|| invalid(at, format!("{name} has no input")).with_hint(example(name)))?;
        let (input, partition) = self.table_argument(input, at)?;
        let mut partition = self.partition_columns(&input, partition, at)?;
        let mut seen = BTreeSet::new();
        partition.retain(|column| seen.insert(*column));
        let op_column = op.map_or(Ok("op".to_owned()), |op| descriptor(name, op, at))?;
        let mapping = mapping.map(|mapping| self.mapping(name, mapping, at)).transpose()?;
        Ok(Call { name, at, input, partition, op_column, mapping, mode })
    }

    fn constant(&self, expr: &ast::Expr, at: Location) -> Result<Option<ScalarValue>> {
        let value = Context::new(Scope::nameless(&[]), at, self.time_zone).bind(expr)?;
        Ok(if let Expr::Literal(constant, _) = simplify(value.expr, &[])? { Some(constant) } else { None })
    }

    fn mapping(&self, name: &str, expr: &ast::Expr, at: Location) -> Result<Vec<(Vec<String>, String)>> {
        let at = start(expr.span(), at);
        let malformed = || invalid(at, "op_mapping must be a MAP of string literals").with_hint(example(name));
        let Some(ScalarValue::Map(map)) = self.constant(expr, at)? else { return Err(malformed()) };
        let strings = |values: &arrow::array::ArrayRef| {
            let values = arrow::array::AsArray::as_string_opt::<i32>(values)?;
            values.iter().map(|value| value.map(str::to_owned)).collect::<Option<Vec<_>>>()
        };
        let (keys, values) = strings(map.keys()).zip(strings(map.values())).ok_or_else(malformed)?;
        let split = |key: String| key.split(',').map(|part| part.trim().to_owned()).collect();
        if keys.is_empty() { Err(malformed()) } else { Ok(keys.into_iter().map(split).zip(values).collect()) }
    }

    fn changes_as_rows(&self, call: &Call<'_>) -> Result<Arc<Rel>> {
        let Call { at, input, op_column, .. } = call;
        refuse_if(
            self.catalog.is_batch,
            *at,
            "TO_CHANGELOG in batch mode",
            "A batch job writes only final rows. Select them.",
        )?;
        if let Some(mode) = call.mode
            && self.constant(mode, *at)? != Some(ScalarValue::Boolean(Some(true)))
        {
            return Err(unsupported(
                *at,
                "a delete with only its key",
                "Omit produces_full_deletes. A delete has the whole row.",
            ));
        }
        if input.columns.iter().any(|column| column.name == *op_column) {
            return Err(invalid(*at, format!("the input of {TO} already has a column {op_column}"))
                .with_hint("Name the new column with op => DESCRIPTOR(change)."));
        }
        let mut codes = BTreeMap::new();
        for (kinds, code) in call.mapping.clone().unwrap_or_else(default_mapping) {
            for name in kinds {
                if codes.insert(call.kind(&name)?, code.clone()).is_some() {
                    return Err(call.mapped_twice(&name));
                }
            }
        }
        let writes_upserts = codes.contains_key(&UPDATE_AFTER) && !codes.contains_key(&UPDATE_BEFORE);
        let input = if writes_upserts { self.ordered_by_key(call)? } else { Arc::clone(input) };
        let mut columns: Vec<Column> = input.columns.iter().map(untimed).collect();
        let kind = column(columns.len());
        let others = call.in_output_order(None).split_off(call.partition.len());
        let selected =
            |indexes: &[usize]| indexes.iter().map(|index| (column(*index), columns[*index].clone())).collect();
        let cases = codes.iter().map(|(number, code)| (kind.clone().eq(lit(*number)), lit(code.as_str())));
        let op = (case(cases, lit("")), Column::plain(op_column.as_str(), DataType::Utf8, false));
        let output: [Vec<_>; 3] = [selected(&call.partition), vec![op], selected(&others)];
        let unmapped = (0..=DELETE).filter(|number| !codes.contains_key(number));
        let is_mapped = unmapped.map(|number| kind.clone().not_eq(lit(number)));
        columns.push(Column::plain(KIND_COLUMN, DataType::Int8, false));
        let conversion = ChangeConversion::ToRows { key: Vec::new() };
        let rows = Arc::new(Rel { kind: Kind::Conversion { input, conversion }, columns });
        Ok(rows.filter(is_mapped).project(output.concat()))
    }

    /// Returns the input with the changes of each key in order. A reader of upserts would otherwise lose a row whose delete
    /// arrives after the insert that has replaced it.
    fn ordered_by_key(&self, call: &Call<'_>) -> Result<Arc<Rel>> {
        let Call { at, input, partition, .. } = call;
        let all = Vec::from_iter(0..input.columns.len());
        if is_append_only(input) || keeps_order(input, if partition.is_empty() { &all } else { partition }) {
            return Ok(Arc::clone(input));
        }
        if partition.is_empty() {
            return Err(invalid(*at, "op_mapping has UPDATE_AFTER without UPDATE_BEFORE, so these rows need a key")
                .with_hint("Name the key after the table: input => TABLE t PARTITION BY id."));
        }
        let newest = last_of_each_key(partition, Arc::clone(input), *at)?;
        Ok(newest.project((0..).map(column).zip(input.columns.iter().map(untimed))))
    }

    fn rows_as_changes(&self, call: &Call<'_>) -> Result<Arc<Rel>> {
        let at = call.at;
        if !is_append_only(&call.input) {
            return Err(invalid(at, format!("the input of {FROM} has updates or deletes of its own"))
                .with_hint("Pass a table that is only appended to."));
        }
        let op = call.op_index()?;
        let kinds = call.kinds_by_code()?;
        let has = |kind: i8| kinds.values().any(|mapped| *mapped == kind);
        let is_upsert = has(UPDATE_AFTER) && !has(UPDATE_BEFORE);
        if has(UPDATE_BEFORE) && !has(UPDATE_AFTER) {
            return Err(
                invalid(at, "op_mapping has UPDATE_BEFORE without UPDATE_AFTER").with_hint("Map the code to DELETE.")
            );
        }
        if is_upsert && call.partition.is_empty() {
            return Err(invalid(at, "op_mapping has UPDATE_AFTER without UPDATE_BEFORE, so the rows need a key")
                .with_hint("Name the key after the table: input => TABLE t PARTITION BY id."));
        }
        if call.mapping.is_none() && !call.partition.is_empty() {
            // The default mapping does not replace rows by their key, so events without their old rows would leave stale ones.
            return Err(invalid(at, format!("{FROM} with PARTITION BY needs an op_mapping")).with_hint(
                "If the partition is the key of the rows, add op_mapping => MAP['INSERT', 'INSERT', 'UPDATE_AFTER', \
                 'UPDATE_AFTER', 'UPDATE_BEFORE, DELETE', 'DELETE']. If each update and delete has its whole old row, you can \
                 remove PARTITION BY instead.",
            ));
        }
        let is_code = |code: &String| column(op).eq(lit(code.as_str()));
        let is_known = kinds.keys().map(is_code).reduce(Expr::or).unwrap_or_else(|| lit(false));
        let is_kept = match call.mode.map(|mode| self.constant(mode, at)).transpose()? {
            None => ensure(is_known, op)?,
            Some(Some(ScalarValue::Utf8(Some(mode)))) if mode == "FAIL" => ensure(is_known, op)?,
            Some(Some(ScalarValue::Utf8(Some(mode)))) if mode == "SKIP" => is_known,
            Some(_) => return Err(invalid(at, "error_handling must be 'FAIL' or 'SKIP'")),
        };
        let input = self.in_order(&call.input)?;
        let values =
            call.in_output_order(Some(op)).into_iter().map(|index| (column(index), untimed(&input.columns[index])));
        let values: Vec<_> = values.collect();
        let columns: Vec<Column> = values.iter().map(|(_, column)| column.clone()).collect();
        let rows = input.filter([is_kept]);
        if is_upsert {
            let deletes = kinds.iter().filter(|(_, kind)| **kind == DELETE).map(|(code, _)| (is_code(code), lit(true)));
            let is_deleted = (
                case(deletes, lit(ScalarValue::Boolean(None))),
                Column::plain(DELETED_COLUMN, DataType::Boolean, true),
            );
            let key = Vec::from_iter(0..call.partition.len());
            return latest_rows(&key, rows.project(values.into_iter().chain([is_deleted])), at);
        }
        let changes =
            Changelog { update_before: has(UPDATE_BEFORE), update_after: has(UPDATE_AFTER), delete: has(DELETE) };
        let cases = kinds.iter().map(|(code, kind)| (is_code(code), lit(*kind)));
        let kind = (case(cases, lit(0_i8)), Column::plain(KIND_COLUMN, DataType::Int8, false));
        let input = rows.project(values.into_iter().chain([kind]));
        Ok(Arc::new(Rel {
            kind: Kind::Conversion { input, conversion: ChangeConversion::FromRows { changes, key: Vec::new() } },
            columns,
        }))
    }

    /// Returns a relation whose files are read in their order.
    fn in_order(&self, rel: &Arc<Rel>) -> Result<Arc<Rel>> {
        rel.with_scans(&mut |table, columns| {
            let ordered = || self.catalog.scan_of_variant(Table { has_change_rows: true, ..table.clone() }, columns);
            Ok(table.kind().descriptor().has_files.then(ordered))
        })
    }
}

impl Call<'_> {
    fn kind(&self, name: &str) -> Result<i8> {
        let found = (0..).zip(CHANGE_KINDS).find(|(_, kind)| *kind == name).map(|(number, _)| number);
        found.ok_or_else(|| {
            invalid(self.at, format!("op_mapping has '{name}' where it needs one of {}", CHANGE_KINDS.join(", ")))
                .with_hint(example(self.name))
        })
    }

    fn mapped_twice(&self, name: &str) -> Error {
        invalid(self.at, format!("op_mapping has '{name}' twice")).with_hint(example(self.name))
    }

    fn kinds_by_code(&self) -> Result<BTreeMap<String, i8>> {
        let mut kinds = BTreeMap::new();
        for (codes, name) in self.mapping.clone().unwrap_or_else(default_mapping) {
            for code in codes {
                if kinds.insert(code.clone(), self.kind(name.trim())?).is_some() {
                    return Err(self.mapped_twice(&code));
                }
            }
        }
        Ok(kinds)
    }

    /// Returns the index of the input column that has the codes.
    fn op_index(&self) -> Result<usize> {
        let name = &self.op_column;
        let Some(index) = self.input.columns.iter().position(|column| column.name == *name) else {
            return Err(invalid(self.at, format!("the input of {FROM} has no column {name}"))
                .with_hint("Name the column that has the kind of each change with op => DESCRIPTOR(column)."));
        };
        if self.input.columns[index].data_type != DataType::Utf8 {
            return Err(invalid(self.at, format!("column {name} is not a STRING"))
                .with_hint("Cast it in a view or a subquery."));
        }
        if self.partition.contains(&index) || self.input.columns.len() == 1 {
            return Err(invalid(self.at, format!("column {name} can be neither a key nor the only column")));
        }
        Ok(index)
    }

    /// Returns the input columns other than `omitted`, beginning with those after `PARTITION BY`.
    fn in_output_order(&self, omitted: Option<usize>) -> Vec<usize> {
        let is_other = |index: &usize| !self.partition.contains(index) && Some(*index) != omitted;
        self.partition.iter().copied().chain((0..self.input.columns.len()).filter(is_other)).collect()
    }
}

/// Returns whether the changes of a relation come from a table, or from one operator whose key is among `columns`.
fn keeps_order(rel: &Rel, columns: &[usize]) -> bool {
    match &rel.kind {
        Kind::Calc { input, exprs, .. } => {
            keeps_order(input, &Vec::from_iter(columns.iter().filter_map(|index| column_index(&exprs[*index]))))
        }
        Kind::Scan(_) | Kind::Conversion { .. } => true,
        Kind::Group { keys, sets, .. } => sets.is_empty() && (0..keys.len()).all(|key| columns.contains(&key)),
        Kind::Rank { ranking, .. } => {
            let has = |key: &Expr| column_index(key).is_some_and(|key| columns.contains(&key));
            ranking.to == Some(1) && ranking.keys.iter().all(has)
        }
        _ => false,
    }
}

fn example(name: &str) -> &'static str {
    match name {
        TO => "Write TO_CHANGELOG(input => TABLE t, op_mapping => MAP['INSERT, UPDATE_AFTER', 'U', 'DELETE', 'D']).",
        _ => {
            "Write FROM_CHANGELOG(input => TABLE t, op => DESCRIPTOR(op), op_mapping => MAP['c, r', 'INSERT', 'd', 'DELETE'])."
        }
    }
}

fn default_mapping() -> Vec<(Vec<String>, String)> {
    CHANGE_KINDS.iter().map(|kind| (vec![(*kind).to_owned()], (*kind).to_owned())).collect()
}

/// Returns a column that is no time attribute. A change keeps the time of its row, which the watermark may have passed.
fn untimed(column: &Column) -> Column {
    Column { role: if column.role == Role::Multiset { Role::Multiset } else { Role::Plain }, ..column.clone() }
}

pub(super) fn case(cases: impl Iterator<Item = (Expr, Expr)>, otherwise: Expr) -> Expr {
    let cases: Vec<_> = cases.map(|(when, then)| (Box::new(when), Box::new(then))).collect();
    if cases.is_empty() { otherwise } else { Expr::Case(Case::new(None, cases, Some(Box::new(otherwise)))) }
}

fn ensure(is_known: Expr, op: usize) -> Result<Expr> {
    let message = lit("FROM_CHANGELOG has no op_mapping for a code");
    let hint = lit("Add the code to op_mapping, or skip such rows with error_handling => 'SKIP'.");
    Ok(weir_functions::registry().function("$ensure").map_err(internal)?.call(vec![
        is_known,
        message,
        hint,
        column(op),
    ]))
}

/// Returns the column name in `DESCRIPTOR(name)`.
fn descriptor(function: &str, expr: &ast::Expr, at: Location) -> Result<String> {
    if let ast::Expr::Function(call) = expr
        && call.name.to_string().eq_ignore_ascii_case("descriptor")
        && let FunctionArguments::List(list) = &call.args
        && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Identifier(name)))] = list.args.as_slice()
    {
        return Ok(name.value.clone());
    }
    Err(invalid(start(expr.span(), at), "op must be a DESCRIPTOR with one column").with_hint(example(function)))
}

/// Returns the argument for each of the `parameters`.
fn arguments<'e>(
    name: &str,
    parameters: [&str; 4],
    call: &'e ast::Function,
    at: Location,
) -> Result<[Option<&'e ast::Expr>; 4]> {
    let malformed =
        |at| invalid(at, format!("{name} takes the arguments {}", parameters.join(", "))).with_hint(example(name));
    let has_clauses = call.filter.is_some() || call.over.is_some() || !call.within_group.is_empty();
    let list = match &call.args {
        FunctionArguments::List(list) if list.clauses.is_empty() && !has_clauses => list,
        _ => return Err(malformed(at)),
    };
    let mut found = [None; 4];
    for (position, argument) in list.args.iter().enumerate() {
        let (position, value) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (Some(position), value),
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                (parameters.iter().position(|parameter| name.value.eq_ignore_ascii_case(parameter)), value)
            }
            _ => return Err(malformed(start(argument.span(), at))),
        };
        match position.and_then(|position| found.get_mut(position)) {
            Some(place @ None) => *place = Some(value),
            _ => return Err(malformed(start(argument.span(), at))),
        }
    }
    Ok(found)
}
