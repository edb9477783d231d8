//! The functions that a script has created, and the signatures that its calls have resolved.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, ObjectName, Select};
use weir_functions::{budget, types};
use weir_sql_visit::SyntaxTree;
use weir_types::artifact::ArtifactRef;
use weir_types::declared::Inputs;
use weir_types::function::{
    BoundFunction, FunctionDefinition, FunctionId, FunctionResolver, JobFunctions, Language, LiteralArguments,
    NamedParameter,
};
use weir_types::spelling::plural;
use weir_types::{Code, Error, Result};
use xxhash_rust::xxh3::xxh3_64;

use crate::relations::Column;
use crate::settings::FunctionSettings;
use crate::syntax::ExternalFunction;

/// The maximum number of signatures that a script may resolve. Each runs user code.
const SIGNATURES_MAX: usize = 256;

/// A created function.
#[derive(Debug)]
pub(crate) struct FunctionEntry {
    pub(crate) name: String,
    /// The CREATE statement.
    pub(crate) text: String,
    /// `None` for another name of a built-in function, whose calls the parser has renamed.
    pub(crate) implementation: Option<Implementation>,
    /// Whether this is a stored function with the name of a built-in one, which takes precedence.
    pub(crate) is_shadowed: bool,
    /// The functions that its body calls.
    pub(crate) inputs: Inputs,
}

/// The way in which a call is planned.
#[derive(Debug)]
pub(crate) enum Implementation {
    Inlined(Box<InlinedFunction>),
    External(ExternalFunction),
    /// A stored SQL function whose body is no longer valid.
    Invalid(Error),
}

/// A bound SQL function. Its body has no calls of SQL functions left, so inlining cannot recurse.
#[derive(Debug)]
pub(crate) struct InlinedFunction {
    pub(super) parameters: Vec<Column>,
    /// An expression over the parameters.
    pub(super) body: Expr,
    pub(super) result: DataType,
}

/// A function with the argument types and the literals of a call.
type SignatureRequest = (FunctionDefinition, Vec<DataType>, LiteralArguments);

/// The user-defined functions of a script.
#[derive(Debug, Default)]
pub(crate) struct FunctionCatalog {
    /// The created functions, by lowercase name.
    pub(crate) entries: BTreeMap<String, FunctionEntry>,
    /// The options that apply to the current statement.
    pub(crate) settings: FunctionSettings,
    pub(crate) resolver: Option<Arc<dyn FunctionResolver>>,
    /// The functions that the current statement has looked up.
    pub(crate) called: RefCell<BTreeSet<String>>,
    resolved: RefCell<HashMap<SignatureRequest, Result<BoundFunction>>>,
    bound: RefCell<JobFunctions>,
}

impl FunctionCatalog {
    /// Returns the declared name and the implementation of the function that a call names.
    pub(crate) fn find(&self, name: &ObjectName) -> Option<(&str, &Implementation)> {
        let (name, qualifiers) = name.0.split_last()?;
        // Functions belong to no database, so they are all in the default one. As in Flink, a qualified name is never built in.
        let defaults = ["default_catalog", "default_database"].iter().rev();
        let is_default =
            |(part, default): (&ast::ObjectNamePart, &&str)| part.as_ident().is_some_and(|it| it.value == *default);
        let is_known = qualifiers.len() <= 2 && qualifiers.iter().rev().zip(defaults).all(is_default);
        let entry = self.entries.get(&name.as_ident()?.value.to_lowercase());
        let entry = entry.filter(|entry| is_known && (!entry.is_shadowed || !qualifiers.is_empty()))?;
        self.called.borrow_mut().insert(entry.name.clone());
        Some((&entry.name, entry.implementation.as_ref()?))
    }

    /// Returns whether a SELECT list calls a Python or Java function, whose kind is unknown until the call is bound.
    pub(crate) fn may_aggregate(&self, select: &Select) -> bool {
        let is_external = |expr: &ast::Expr| match expr {
            ast::Expr::Function(call) => matches!(self.find(&call.name), Some((_, Implementation::External(_)))),
            _ => false,
        };
        !self.entries.is_empty() && select.projection.any_expression(is_external)
    }

    /// Returns the files in which a function and its dependencies are searched.
    pub(crate) fn files(&self, function: &ExternalFunction) -> Vec<String> {
        let FunctionSettings { jars, python_files, python_requirements, .. } = &self.settings;
        let of_script = match function.language {
            Language::Java => jars.clone(),
            Language::Python if function.files.is_empty() => [python_files.as_slice(), python_requirements].concat(),
            Language::Python => python_requirements.clone(),
        };
        function.files.iter().chain(of_script.iter().filter(|file| !function.files.contains(file))).cloned().collect()
    }

    /// Returns the catalogue of a job that calls the functions `ids`.
    pub(crate) fn of_job(&self, ids: impl Iterator<Item = FunctionId>) -> JobFunctions {
        let bound = self.bound.borrow();
        ids.filter_map(|id| Some((id, bound.get(&id)?.clone()))).collect()
    }

    fn definition(&self, name: &str, function: &ExternalFunction) -> Result<FunctionDefinition> {
        budget::charge(function.source.as_ref().map_or(0, String::len));
        Ok(FunctionDefinition {
            name: name.to_owned(),
            language: function.language,
            identifier: function.identifier.clone(),
            source: function.source.clone(),
            artifacts: self.files(function).iter().map(|file| ArtifactRef::parse(file)).collect::<Result<_>>()?,
            executable: if function.language == Language::Python {
                self.settings.python_executable.clone()
            } else {
                None
            },
        })
    }

    fn resolver(&self, name: &str) -> Result<&dyn FunctionResolver> {
        self.resolver.as_deref().ok_or_else(|| {
            Error::new(Code::Unsupported, format!("function {name} cannot be loaded here"))
                .with_hint("Python and Java functions need a cluster. Use `weir run` or `weir sql`.")
        })
    }

    /// Returns the parameters to which a call can refer by name.
    pub(super) fn parameters(&self, name: &str, function: &ExternalFunction) -> Result<Vec<NamedParameter>> {
        let definition = self.definition(name, function)?;
        self.resolver(name)?.parameters(&definition)
    }

    /// Resolves the signature of a call.
    pub(super) fn bind(
        &self,
        name: &str,
        function: &ExternalFunction,
        arguments: Vec<DataType>,
        literals: LiteralArguments,
    ) -> Result<(FunctionId, BoundFunction)> {
        let definition = self.definition(name, function)?;
        let request = (definition, arguments, literals);
        let mut resolved = self.resolved.borrow_mut();
        let signatures = self.bound.borrow().len() + resolved.values().filter(|result| result.is_err()).count();
        if signatures >= SIGNATURES_MAX && !resolved.contains_key(&request) {
            return Err(Error::invalid(format!(
                "the script calls more than {SIGNATURES_MAX} different user functions"
            ))
            .with_hint("Split the script. Each list of argument types counts separately."));
        }
        let function = resolved.entry(request).or_insert_with_key(|request| self.resolve(request)).clone()?;
        let arguments: Vec<String> = function.signature.arguments.iter().map(types::name).collect();
        let form = format!("{}({})", name.to_lowercase(), arguments.join(","));
        let mut id = FunctionId((xxh3_64(form.as_bytes()) >> 32) as u32);
        // A script may drop a function and create another with the same name.
        while *self.bound.borrow_mut().entry(id).or_insert_with(|| function.clone()) != function {
            id = FunctionId(id.0.wrapping_add(1));
        }
        Ok((id, function))
    }

    fn resolve(&self, (definition, arguments, literals): &SignatureRequest) -> Result<BoundFunction> {
        let name = &definition.name;
        let mut signature = self.resolver(name)?.resolve(definition, arguments, literals)?;
        if signature.arguments.len() != arguments.len() {
            return Err(Error::invalid(format!(
                "function {name} does not take {}",
                plural(arguments.len(), "argument")
            )));
        }
        for untyped in signature.arguments.iter_mut().filter(|argument| **argument == DataType::Null) {
            *untyped = DataType::Utf8;
        }
        let hashes: Vec<&str> = definition.artifacts.iter().map(|artifact| artifact.hash.as_str()).collect();
        let source = definition.source.as_deref().unwrap_or_default();
        let code = format!("{}|{}|{source}", definition.identifier, hashes.join(","));
        let version = format!("{:016x}", xxh3_64(code.as_bytes()));
        Ok(BoundFunction { definition: definition.clone(), signature, version })
    }
}
