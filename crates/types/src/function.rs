//! User-defined functions that run in worker processes: their definitions, their signatures and a job's catalogue.

use std::collections::BTreeMap;
use std::fmt;

use arrow_schema::{DataType, Field, Fields};
use serde::{Deserialize, Serialize};

use crate::artifact::ArtifactRef;
use crate::error::Result;
use crate::graph::JobOptions;

/// The key of [`JobOptions::other`] that is present if the job has chosen a restart
/// strategy, which then applies to the exceptions of its functions.
pub const RESTARTS_AFTER_EXCEPTIONS: &str = "$functions.restart";

/// The key of [`JobOptions::other`] with the job's [`AsyncOptions`], unless they are the defaults.
const ASYNC_OPTIONS: &str = "$functions.async";

/// The way in which a worker calls an asynchronous function. The defaults are Flink's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AsyncOptions {
    /// The maximum number of calls in progress.
    pub concurrency: u32,
    /// The time within which a call must complete, including its retries.
    pub timeout_ms: u64,
    /// The number of attempts of a call that fails.
    pub attempts: u32,
    /// The time between two attempts.
    pub retry_delay_ms: u64,
    /// Whether a failed call is attempted again at all.
    pub retries: bool,
}

impl Default for AsyncOptions {
    fn default() -> Self {
        Self { concurrency: 10, timeout_ms: 180_000, attempts: 3, retry_delay_ms: 100, retries: true }
    }
}

impl AsyncOptions {
    /// Returns the options that a job has stored.
    pub fn of(options: &JobOptions) -> Self {
        options.other.get(ASYNC_OPTIONS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Stores the options in those of a job.
    pub fn store(self, options: &mut JobOptions) {
        if self != Self::default() {
            options.other.insert(ASYNC_OPTIONS.to_owned(), serde_json::json!(self).to_string());
        }
    }
}

/// The language of a function that runs in a worker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Language {
    /// Python.
    Python,
    /// Java, or another language of the JVM.
    Java,
}

/// The information that a worker needs to load a function.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FunctionDefinition {
    /// The function's name in SQL.
    pub name: String,
    /// The function's language.
    pub language: Language,
    /// A Java class, a Python `module.name`, or a name that `source` defines.
    pub identifier: String,
    /// The Python module, if the script contains it.
    pub source: Option<String>,
    /// The JARs or the `python.files`, in search order.
    pub artifacts: Vec<ArtifactRef>,
    /// The interpreter that `python.executable` names.
    pub executable: Option<String>,
}

/// The relation between the input rows of a function and its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FunctionKind {
    /// One value per row.
    Scalar,
    /// Any number of rows per row.
    Table,
    /// One value per group, computed with an accumulator.
    Aggregate {
        /// Whether rows can be removed from an accumulator.
        can_retract: bool,
        /// Whether one accumulator can be merged into another.
        can_merge: bool,
        /// Whether an accumulator has a `MapView` or a `ListView`, and can therefore be very large.
        has_views: bool,
    },
    /// One value per group, computed from all rows of the group at once, as by a pandas aggregate.
    WholeGroupAggregate,
}

/// The signature that a function has for the argument types of one call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FunctionSignature {
    /// The function's kind.
    pub kind: FunctionKind,
    /// The type to which the planner casts each argument of the call.
    pub arguments: Vec<DataType>,
    /// The result type, which is a `Struct` for a table function.
    pub result: DataType,
    /// Whether the function declares that equal arguments give equal results.
    pub is_deterministic: bool,
    /// The literals from which the function has derived this signature.
    pub literals: LiteralArguments,
}

/// The arguments of a call that are literals other than NULL, as strings by position. For a Python function, the only
/// literal is [`DEFAULT_ARGUMENT`].
pub type LiteralArguments = BTreeMap<u32, String>;

/// The [`LiteralArguments`] of a Java function have an entry at this distance from each argument that can be NULL. It affects
/// only the choice of an overload, whose types identify it afterwards, so no job stores it.
pub const NULLABLE_OFFSET: u32 = 1 << 16;

/// The literal for an argument that a call omits. The worker passes the parameter's default instead of the NULL.
pub const DEFAULT_ARGUMENT: &str = "DEFAULT";

/// A function with the signature that a job calls.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BoundFunction {
    /// The function's code.
    pub definition: FunctionDefinition,
    /// The resolved signature.
    pub signature: FunctionSignature,
    /// A hash of the function's code, by which a restore recognises a change.
    pub version: String,
}

/// The key of a function in its job's catalogue. It derives from the name and the argument types, but not from the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FunctionId(pub u32);

/// The functions that a job calls.
pub type JobFunctions = BTreeMap<FunctionId, BoundFunction>;

/// The version of each function of a job, by lowercase name.
pub type FunctionVersions = BTreeMap<String, String>;

/// Returns the versions of a job's functions.
pub fn versions(functions: &JobFunctions) -> FunctionVersions {
    functions.values().map(|function| (function.definition.name.to_lowercase(), function.version.clone())).collect()
}

/// A parameter to which a call can refer by name.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct NamedParameter {
    /// The parameter's name.
    pub name: String,
    /// Whether a call may omit the argument.
    pub is_optional: bool,
}

/// The planner's source of signatures.
pub trait FunctionResolver: fmt::Debug + Send + Sync {
    /// Loads a function and returns its parameters in order. The list is empty if they have no names, or if the function
    /// has several lists of parameters. The call may block.
    ///
    /// # Errors
    /// If the user may not run functions, or the function cannot be loaded.
    fn parameters(&self, _definition: &FunctionDefinition) -> Result<Vec<NamedParameter>> {
        Ok(Vec::new())
    }

    /// Loads a function and chooses its signature for `arguments`, in which an untyped NULL has the type `Null`. The
    /// call may block.
    ///
    /// # Errors
    /// If the user may not run functions, the function cannot be loaded, or it does not accept the arguments.
    fn resolve(
        &self,
        definition: &FunctionDefinition,
        arguments: &[DataType],
        literals: &LiteralArguments,
    ) -> Result<FunctionSignature>;
}

/// Returns the fields of a group's state for an aggregate function with this result type. The state includes the last
/// result, so that a retraction repeats it exactly.
pub fn aggregate_state_fields(result: &DataType) -> Fields {
    vec![Field::new("accumulator", DataType::Binary, true), Field::new("result", result.clone(), true)].into()
}
