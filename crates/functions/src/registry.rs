//! The registry of all functions by name. The planner uses it to resolve calls, and the runtime to evaluate stored
//! expressions.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::ScalarUDF;

use crate::definition::{Definition, Function};
use crate::scalar;

/// The scalar functions of this build.
pub struct Registry {
    by_name: HashMap<&'static str, &'static Definition>,
    udfs: HashMap<String, Arc<ScalarUDF>>,
}

/// Returns the global registry.
pub fn registry() -> &'static Registry {
    static REGISTRY: OnceLock<Registry> = OnceLock::new();
    REGISTRY.get_or_init(Registry::new)
}

impl Registry {
    fn new() -> Self {
        let mut by_name = HashMap::new();
        let mut udfs: HashMap<String, Arc<ScalarUDF>> = HashMap::new();
        for definition in scalar::all() {
            udfs.insert(definition.name.to_owned(), Arc::new(ScalarUDF::new_from_impl(Function::new(definition))));
            for name in definition.aliases.iter().chain([&definition.name]) {
                by_name.insert(*name, definition);
            }
        }
        for udf in scalar::special() {
            udfs.insert(udf.name().to_owned(), udf);
        }
        // This is the only DataFusion function that is used unchanged, because it evaluates its arguments lazily.
        let coalesce = datafusion::functions::core::coalesce();
        udfs.insert(coalesce.name().to_owned(), coalesce);
        Self { by_name, udfs }
    }

    /// Looks up a function by its SQL name or an alias, ignoring case.
    pub fn lookup(&self, name: &str) -> Option<&'static Definition> {
        self.by_name.get(name.to_ascii_lowercase().as_str()).copied()
    }

    /// Returns whether a function gives a random result on each call. Functions of the current time do not count,
    /// because time only advances.
    pub fn is_random(&self, name: &str) -> bool {
        scalar::random::FUNCTIONS.iter().any(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// Returns a function by its canonical name, for calls that the planner generates.
    ///
    /// # Errors
    /// If there is no such function.
    pub fn function(&self, name: &str) -> Result<Arc<ScalarUDF>> {
        match self.udfs.get(name) {
            Some(udf) => Ok(Arc::clone(udf)),
            None => plan_err!("no function {name}"),
        }
    }

    /// Returns the sorted names that a script may call.
    pub fn names(&self) -> Vec<&'static str> {
        let mut names: Vec<_> = self.by_name.keys().copied().filter(|name| !name.starts_with('$')).collect();
        names.sort_unstable();
        names
    }

    /// Returns the canonical names of all functions, including those that only the planner calls.
    pub fn canonical_names(&self) -> impl Iterator<Item = &str> {
        self.udfs.keys().map(String::as_str)
    }
}
