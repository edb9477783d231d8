//! Decides who may run Python and Java functions, and as which operating system user.
//!
//! Invariant: only code that an admin has chosen runs as the server's user. Planning a call already runs the function's
//! code, so the check precedes planning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use weir_coordination::metadata::State;
use weir_types::access::Role;
use weir_types::declared::ObjectKind;
use weir_types::function::{FunctionDefinition, FunctionResolver, FunctionSignature, LiteralArguments, NamedParameter};
use weir_types::quota::DEFAULT_NAME;
use weir_types::{Code, Error, Result};
use weir_workers::{WorkerHost, WorkerIdentity, WorkerResolver};

use super::AccessScope;
use crate::cluster::metadata::now;

impl AccessScope {
    /// Checks that the caller may run functions, and returns the identity of their workers.
    pub(crate) fn worker_identity(&self) -> Result<WorkerIdentity> {
        if self.function_user.is_none() {
            let what = format!("using Python or Java functions in namespace {}", self.namespace);
            let hint = "An admin can enable them for the namespace with access.function_users.";
            self.caller.check_admin(&what).map_err(|error| error.with_hint(hint))?;
        }
        self.caller.check_role(Role::Developer, &self.namespace)?;
        Ok(WorkerIdentity { namespace: self.namespace.clone(), user: self.function_user.clone() })
    }

    /// Returns the caller's means of resolving functions, for all plans of one request.
    pub(crate) fn function_access(&self, host: Arc<WorkerHost>, checkpoint_root: String) -> FunctionAccess {
        let resolver =
            self.worker_identity().map(|identity| Arc::new(WorkerResolver::new(host, checkpoint_root, identity)));
        FunctionAccess { scope: self.clone(), resolver }
    }

    /// Returns the names and owners of the persistent functions that must not run for this caller.
    fn untrusted_functions(&self, state: &State) -> BTreeMap<String, String> {
        if self.function_user.is_some() || !self.caller.is_checked() {
            return BTreeMap::new();
        }
        let tokens = state.access.tokens.values().filter(|token| token.rights.is_admin() && token.is_good(now()));
        let admins: BTreeSet<&str> = tokens.map(|token| token.user.as_str()).chain(self.caller.owner()).collect();
        let untrusted = state.declared.iter().filter(|(namespace, record)| {
            *namespace == self.namespace
                && record.declaration.kind == ObjectKind::Function
                && record.owner != DEFAULT_NAME
                && !admins.contains(record.owner.as_str())
        });
        untrusted.map(|(_, record)| (record.declaration.name.to_lowercase(), record.owner.clone())).collect()
    }
}

/// One caller's access to workers during planning.
#[derive(Clone, Debug)]
pub(crate) struct FunctionAccess {
    scope: AccessScope,
    /// The resolver, or the reason why the caller may not run functions.
    resolver: Result<Arc<WorkerResolver>>,
}

impl FunctionAccess {
    /// Returns the resolver for a plan that takes its declarations from `state`.
    pub(crate) fn resolver(&self, state: &State) -> Arc<dyn FunctionResolver> {
        Arc::new(CheckedResolver { inner: self.resolver.clone(), untrusted: self.scope.untrusted_functions(state) })
    }
}

#[derive(Debug)]
struct CheckedResolver {
    inner: Result<Arc<WorkerResolver>>,
    untrusted: BTreeMap<String, String>,
}

impl FunctionResolver for CheckedResolver {
    fn parameters(&self, definition: &FunctionDefinition) -> Result<Vec<NamedParameter>> {
        self.permitted(definition)?.parameters(definition)
    }

    fn resolve(
        &self,
        definition: &FunctionDefinition,
        arguments: &[DataType],
        literals: &LiteralArguments,
    ) -> Result<FunctionSignature> {
        self.permitted(definition)?.resolve(definition, arguments, literals)
    }
}

impl CheckedResolver {
    /// Returns the resolver if the caller may load this function.
    fn permitted(&self, definition: &FunctionDefinition) -> Result<Arc<WorkerResolver>> {
        let inner = self.inner.clone()?;
        if let Some(owner) = self.untrusted.get(&definition.name.to_lowercase()) {
            let message = format!(
                "a persistent function named {} belongs to {owner}, who may not run code as the server's user",
                definition.name
            );
            return Err(Error::new(Code::PermissionDenied, message)
                .with_hint("Review the function, drop it, and create it again as an admin."));
        }
        Ok(inner)
    }
}
