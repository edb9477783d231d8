//! Plans the statements that declare user-defined functions, and checks the functions of a job.

use sqlparser::tokenizer::Location;
use weir_types::function::{FunctionId, FunctionKind, RESTARTS_AFTER_EXCEPTIONS};
use weir_types::graph::{AggregateSpec, JobGraph, JobOptions, OperatorSpec};
use weir_types::{Code, Error, Result};

use super::Planner;
use crate::bind::function_catalog::{FunctionEntry, Implementation};
use crate::bind::{Context, Scope};
use crate::error::{invalid, placed};
use crate::lower::{Node, NodeKind, watermark_columns};
use crate::relations::user_call::user_functions_in;
use crate::relations::{Origin, Table};
use crate::settings::{JARS, Settings};
use crate::syntax::{CreateFunction, FunctionBody};

impl Planner<'_> {
    /// Adds a function to the catalog. An invalid SQL function is added too, so that a stored one can still be dropped.
    pub(super) fn create_function(&mut self, function: &CreateFunction, at: Location) -> Result<()> {
        let name = function.name.value.clone();
        self.catalog.functions.entries.remove(&name.to_lowercase());
        if self.context.session.is_some() && !function.is_temporary && function.has_builtin_name() {
            self.catalog.remark(format!(
                "the built-in function {name} takes precedence over a stored function; choose another name, or write CREATE \
                 TEMPORARY SYSTEM FUNCTION"
            ));
        }
        let mut files = Vec::new();
        let implementation = match &function.body {
            FunctionBody::Builtin(_) => None,
            FunctionBody::Sql(body) => {
                let cx =
                    Context::new(Scope::nameless(&[]), at, self.time_zone()).with_functions(&self.catalog.functions);
                Some(
                    cx.sql_function(&name, body)
                        .map(Box::new)
                        .map_or_else(Implementation::Invalid, Implementation::Inlined),
                )
            }
            FunctionBody::External(external) => {
                // A stored function must not depend on the options of the session that calls it.
                if !function.is_temporary {
                    files = self.catalog.functions.files(external);
                }
                Some(Implementation::External(external.clone()))
            }
        };
        let result =
            if let Some(Implementation::Invalid(error)) = &implementation { Err(error.clone()) } else { Ok(()) };
        let entry = FunctionEntry {
            text: function.text(&files),
            name,
            implementation,
            is_shadowed: function.is_shadowed,
            inputs: self.catalog.take_inputs(),
        };
        self.catalog.functions.entries.insert(entry.name.to_lowercase(), entry);
        result
    }

    /// Plans `ADD JAR`. The JAR replaces an earlier one with the same file name.
    pub(super) fn add_jar(&mut self, path: &str, at: Location) -> Result<()> {
        let mut jars = self.other_jars(path);
        jars.push(path.to_owned());
        self.set_jars(&jars, at)
    }

    /// Plans `REMOVE JAR`.
    pub(super) fn remove_jar(&mut self, path: &str, at: Location) -> Result<()> {
        let jars = self.other_jars(path);
        if jars.len() == self.settings.functions.jars.len() {
            return Err(invalid(at, format!("JAR {} has not been added", file_name(path)))
                .with_hint("SHOW JARS lists the JARs."));
        }
        self.set_jars(&jars, at)
    }

    fn other_jars(&self, path: &str) -> Vec<String> {
        self.settings.functions.jars.iter().filter(|jar| file_name(jar) != file_name(path)).cloned().collect()
    }

    fn set_jars(&mut self, jars: &[String], at: Location) -> Result<()> {
        self.set.insert(JARS.to_owned(), jars.join(";"));
        self.settings = self.effective().map_err(|error| placed(at, error))?;
        Ok(())
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the functions that a node calls.
pub(super) fn called_by(node: &Node) -> Vec<FunctionId> {
    match &node.kind {
        NodeKind::Source(table) => watermark_columns(table).iter().flat_map(|index| computing(table, *index)).collect(),
        NodeKind::Over(over) => over.aggregates.iter().filter_map(AggregateSpec::user_function).collect(),
        NodeKind::Call(spec) => spec.calls.iter().map(|call| call.function).collect(),
        NodeKind::Window(window) => window.calls.iter().filter_map(AggregateSpec::user_function).collect(),
        NodeKind::Group(group) => group.calls.iter().filter_map(AggregateSpec::user_function).collect(),
        _ => Vec::new(),
    }
}

/// Returns the functions that compute a column of a table.
fn computing(table: &Table, column: usize) -> Vec<FunctionId> {
    if let Origin::Computed(expr) = &table.origins[column] { user_functions_in(expr) } else { Vec::new() }
}

/// Stores the settings that the workers of a job need, if it has any.
pub(super) fn configure_workers(options: &mut JobOptions, settings: &Settings) {
    if options.functions.is_empty() {
        return;
    }
    settings.functions.async_options.store(options);
    if settings.has_restart_strategy() {
        options.other.insert(RESTARTS_AFTER_EXCEPTIONS.to_owned(), true.to_string());
    }
}

/// Checks that every accumulator that receives retractions can apply them.
pub(super) fn check_retractions(graph: &JobGraph) -> Result<()> {
    if graph.options.functions.is_empty() {
        return Ok(());
    }
    let changelogs = graph.changelog_of_each();
    for operator in &graph.operators {
        let OperatorSpec::GroupAggregate(group) = &operator.spec else { continue };
        if graph.inputs(operator.id).filter_map(|edge| changelogs.get(&edge.from)).all(|input| input.is_inserts()) {
            continue;
        }
        for id in group.aggregates.iter().filter_map(AggregateSpec::user_function) {
            let function = graph.function(id)?;
            if matches!(function.signature.kind, FunctionKind::Aggregate { can_retract: false, .. }) {
                let message =
                    format!("function {} cannot aggregate rows that are updated or deleted", function.definition.name);
                return Err(Error::new(Code::InvalidSql, message).with_hint("Add a retract method to the function."));
            }
        }
    }
    Ok(())
}
