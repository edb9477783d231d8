//! Stores the databases, functions, tables and views that all scripts of a namespace share, with their owners.
//!
//! Invariants: the changes of one statement are applied atomically, and creating an object never overwrites one that
//! another user has created in the meantime.

use std::collections::BTreeMap;

use weir_types::artifact::hashes_in;
use weir_types::declared::{Declaration, DeclarationChange, ObjectKind};
use weir_types::ids::{NAME_BYTES_MAX, RequestId, check_length};
use weir_types::quota::{QuotaDimension, QuotaLevel, check_namespace, or_default};
use weir_types::time::Millis;
use weir_types::{Code, Error, Result};

use super::State;
use super::command::{Applied, Reply};

/// The maximum number of declared objects per namespace.
const DECLARED_MAX: usize = 1000;
/// The maximum total size of a namespace's declarations. Before [`SHARED_SPACE_RULES`], it applies to the cluster.
const BYTES_MAX: usize = 4 << 20;
/// The maximum total size of all declarations in the cluster, because every snapshot of the replicated log contains
/// them.
const CLUSTER_BYTES_MAX: usize = 32 << 20;
/// The version of the rules from which one namespace cannot use all space, and names have a maximum length.
const SHARED_SPACE_RULES: u32 = 3;
/// The version of the rules from which the artifacts of a function must exist.
const ARTIFACT_RULES: u32 = 4;

/// A command that changes the declarations of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declare {
    /// The request id that the client chose.
    pub request: Option<RequestId>,
    /// The namespace in which the declarations are visible.
    pub namespace: String,
    /// The user who makes the changes.
    pub owner: String,
    /// The changes, which are applied in order.
    pub changes: Vec<DeclarationChange>,
}

/// A declared object and its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredRecord {
    /// The object's kind, name and definition.
    pub declaration: Declaration,
    /// The user who declared the object.
    pub owner: String,
    /// When it was last changed.
    pub at: Millis,
}

/// All declared objects, by namespace, kind and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declared(BTreeMap<(String, ObjectKind, String), DeclaredRecord>);

impl Declared {
    /// Builds the collection from (namespace, record) pairs.
    pub fn new(records: impl IntoIterator<Item = (String, DeclaredRecord)>) -> Self {
        let key = |namespace, declared: &Declaration| (namespace, declared.kind, declared.name.clone());
        Self(records.into_iter().map(|(namespace, record)| (key(namespace, &record.declaration), record)).collect())
    }

    /// Iterates over all (namespace, record) pairs.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &DeclaredRecord)> {
        self.0.iter().map(|((namespace, ..), record)| (namespace.as_str(), record))
    }

    /// Returns the declarations that are visible to the scripts of a namespace.
    pub fn of(&self, namespace: &str) -> Vec<Declaration> {
        let own = self.iter().filter(|(other, _)| *other == namespace);
        own.map(|(_, record)| record.declaration.clone()).collect()
    }

    /// Returns the user who declared an object.
    pub fn owner(&self, namespace: &str, kind: ObjectKind, name: &str) -> Option<String> {
        self.0.get(&(namespace.to_owned(), kind, name.to_owned())).map(|record| record.owner.clone())
    }

    fn change(&mut self, now: Millis, namespace: &str, owner: &str, change: DeclarationChange) -> Result<()> {
        let at = |kind, name: &str| (namespace.to_owned(), kind, name.to_owned());
        let (declaration, is_new) = match change {
            DeclarationChange::Create(declaration) => (declaration, true),
            DeclarationChange::Replace(declaration) => (declaration, false),
            DeclarationChange::Drop { kind, name } => {
                return self.0.remove(&at(kind, &name)).map(drop).ok_or_else(|| gone(kind, &name));
            }
        };
        let Declaration { kind, name, .. } = &declaration;
        let mut known = ObjectKind::ALL.into_iter().filter(|other| kind.shares_names_with(*other));
        match known.find(|other| self.0.contains_key(&at(*other, name))) {
            Some(taken) if is_new => {
                return Err(Error::new(Code::AlreadyExists, format!("{taken} {name} already exists"))
                    .with_hint("DROP it first, or write IF NOT EXISTS."));
            }
            // The name may now belong to an object of another kind.
            _ if !is_new && !self.0.contains_key(&at(*kind, name)) => return Err(gone(*kind, name)),
            _ => {}
        }
        let key = at(*kind, name);
        self.0.insert(key, DeclaredRecord { declaration, owner: owner.to_owned(), at: now });
        Ok(())
    }

    /// Returns the number of objects that count towards a level, or `None` for a job level.
    pub(super) fn count_at(&self, level: &QuotaLevel) -> Option<u64> {
        if matches!(level, QuotaLevel::Job { .. }) {
            return None;
        }
        Some(self.iter().filter(|(namespace, record)| level.covers(namespace, &record.owner, "")).count() as u64)
    }

    fn check_room(&self, namespace: &str, rules: u32) -> Result<()> {
        let own = || self.iter().filter(|(other, _)| *other == namespace);
        let count = own().count();
        let own_bytes: usize = own().map(|(_, record)| record.declaration.text.len()).sum();
        let bytes: usize = self.iter().map(|(_, record)| record.declaration.text.len()).sum();
        let full = |what: String| {
            Err(Error::new(Code::ResourceExhausted, what).with_hint("DROP unused objects, or declare them in scripts."))
        };
        if count > DECLARED_MAX {
            return full(format!("namespace {namespace} would have more than {DECLARED_MAX} catalog objects"));
        }
        let cluster_bytes_max = if rules >= SHARED_SPACE_RULES { CLUSTER_BYTES_MAX } else { BYTES_MAX };
        if bytes > cluster_bytes_max {
            return full(format!("the cluster's catalog objects would exceed {cluster_bytes_max} bytes"));
        }
        if own_bytes > BYTES_MAX {
            return full(format!("the catalog objects of namespace {namespace} would exceed {BYTES_MAX} bytes"));
        }
        Ok(())
    }
}

fn gone(kind: ObjectKind, name: &str) -> Error {
    Error::not_found(format!("{kind} {name} no longer exists")).with_hint("Another session has dropped it.")
}

impl State {
    pub(super) fn declare(&mut self, now: Millis, declare: Declare) -> Reply {
        let Declare { request: _, namespace, owner, changes } = declare;
        let namespace = or_default(namespace);
        let owner = or_default(owner);
        check_namespace(&namespace)?;
        super::access::check_owner_under(self.rules, &owner)?;
        for change in &changes {
            if let DeclarationChange::Create(new) | DeclarationChange::Replace(new) = change
                && new.kind == ObjectKind::Function
                && self.rules >= ARTIFACT_RULES
            {
                hashes_in(&new.text).try_for_each(|hash| self.check_artifact(&namespace, hash))?;
            }
            if let DeclarationChange::Create(Declaration { kind, name, .. }) = change
                && self.rules >= SHARED_SPACE_RULES
            {
                check_length(&format!("{kind} name"), name, NAME_BYTES_MAX)?;
            }
        }
        self.check_declared_names(&namespace, &changes)?;
        let grows = changes.iter().any(|change| !matches!(change, DeclarationChange::Drop { .. }));
        let mut declared = self.declared.clone();
        changes.into_iter().try_for_each(|change| declared.change(now, &namespace, &owner, change))?;
        if grows {
            declared.check_room(&namespace, self.rules)?;
        }
        for level in [QuotaLevel::Cluster, QuotaLevel::Namespace(namespace), QuotaLevel::Owner(owner)] {
            let used = self.declared.count_at(&level).unwrap_or_default();
            let added = declared.count_at(&level).unwrap_or_default().saturating_sub(used);
            self.quotas
                .check(&level, QuotaDimension::Declarations, added, || used)
                .map_err(|error| error.with_hint("DROP unused objects, or raise the limit with `weir quota set`."))?;
        }
        self.declared = declared;
        Ok(Applied::default())
    }
}

#[cfg(test)]
mod tests {
    use weir_types::quota::QuotaLimits;

    use super::super::Command;
    use super::*;

    fn declaration(kind: ObjectKind, name: &str, text: &str) -> Declaration {
        Declaration {
            kind,
            name: name.to_owned(),
            text: text.to_owned(),
            database: String::new(),
            inputs: Default::default(),
        }
    }

    fn declare(state: &mut State, namespace: &str, changes: Vec<DeclarationChange>) -> Reply {
        let namespace = namespace.to_owned();
        let owner = "ada".to_owned();
        state.apply(Millis(1), Command::Declare(Box::new(Declare { request: None, namespace, owner, changes })))
    }

    fn create(kind: ObjectKind, name: &str) -> DeclarationChange {
        DeclarationChange::Create(declaration(kind, name, "first"))
    }

    #[test]
    fn name_conflict_rejects_the_whole_statement() {
        let mut state = State::default();
        declare(&mut state, "", vec![create(ObjectKind::Table, "t")]).unwrap();
        let both = vec![create(ObjectKind::Database, "d"), create(ObjectKind::View, "t")];
        assert_eq!(declare(&mut state, "", both.clone()).unwrap_err().code, Code::AlreadyExists);
        assert_eq!(state.declared.of("default"), [declaration(ObjectKind::Table, "t", "first")]);
        declare(&mut state, "other", both).unwrap();
        let change = DeclarationChange::Replace(declaration(ObjectKind::Table, "t", "second"));
        declare(&mut state, "", vec![change.clone()]).unwrap();
        assert_eq!(state.declared.of("default")[0].text, "second");
        let dropped = DeclarationChange::Drop { kind: ObjectKind::Table, name: "t".to_owned() };
        declare(&mut state, "", vec![dropped.clone()]).unwrap();
        for late in [dropped, change] {
            assert_eq!(declare(&mut state, "", vec![late]).unwrap_err().code, Code::NotFound);
        }
        assert_eq!(state.declared.of("other").len(), 2);
        let table = DeclarationChange::Replace(declaration(ObjectKind::Table, "t", "second"));
        assert_eq!(declare(&mut state, "other", vec![table]).unwrap_err().code, Code::NotFound);
    }

    #[test]
    fn a_full_namespace_leaves_space_for_others_under_the_new_rules() {
        let mut state = State::default();
        let large = || vec![DeclarationChange::Create(declaration(ObjectKind::View, "v", &"x".repeat(BYTES_MAX)))];
        let small = || vec![create(ObjectKind::Table, "t")];
        declare(&mut state, "a", large()).unwrap();
        let error = declare(&mut state, "b", small()).unwrap_err();
        assert_eq!(error.message, "the cluster's catalog objects would exceed 4194304 bytes");
        state.rules = SHARED_SPACE_RULES;
        let error = declare(&mut state, "a", small()).unwrap_err();
        assert_eq!(error.message, "the catalog objects of namespace a would exceed 4194304 bytes");
        for namespace in ["b", "c", "d", "e", "f", "g", "h"] {
            declare(&mut state, namespace, large()).unwrap();
        }
        let error = declare(&mut state, "i", small()).unwrap_err();
        assert_eq!(error.message, "the cluster's catalog objects would exceed 33554432 bytes");
    }

    #[test]
    fn a_long_name_from_an_old_log_stays_usable_but_cannot_be_created_again() {
        let mut state = State::default();
        let kind = ObjectKind::Table;
        let name = "n".repeat(NAME_BYTES_MAX + 1);
        declare(&mut state, "", vec![create(kind, &name)]).unwrap();
        state.rules = SHARED_SPACE_RULES;
        declare(&mut state, "", vec![DeclarationChange::Replace(declaration(kind, &name, "second"))]).unwrap();
        declare(&mut state, "", vec![DeclarationChange::Drop { kind, name: name.clone() }]).unwrap();
        assert_eq!(declare(&mut state, "", vec![create(kind, &name)]).unwrap_err().code, Code::InvalidArgument);
        declare(&mut state, "", vec![create(kind, &name[1..])]).unwrap();
    }

    #[test]
    fn a_quota_rejects_only_statements_that_add_objects() {
        for level in ["cluster", "namespace:a", "owner:ada"] {
            let mut state = State::default();
            let kind = ObjectKind::Table;
            declare(&mut state, "a", vec![create(kind, "t"), create(kind, "u")]).unwrap();
            let limits = QuotaLimits { declarations: Some(1), ..QuotaLimits::default() };
            state.quotas.set.insert(level.parse().unwrap(), limits);
            let error = declare(&mut state, "a", vec![create(kind, "v")]).unwrap_err();
            assert_eq!(error.message, format!("{level} has reached its limit of declarations"));
            assert_eq!(error.detail.as_deref(), Some("limit 1, used 2, requested 1"));
            let rename = vec![DeclarationChange::Drop { kind, name: "u".to_owned() }, create(kind, "v")];
            declare(&mut state, "a", rename).unwrap();
            assert_eq!(declare(&mut state, "b", vec![create(kind, "t")]).is_ok(), level == "namespace:a");
        }
    }

    #[test]
    fn declarations_are_limited_in_count_and_size() {
        let mut state = State::default();
        let many = |count: usize| (0..count).map(|n| create(ObjectKind::View, &format!("v{n}"))).collect::<Vec<_>>();
        assert_eq!(declare(&mut state, "", many(DECLARED_MAX + 1)).unwrap_err().code, Code::ResourceExhausted);
        declare(&mut state, "", many(DECLARED_MAX)).unwrap();
        let long = declaration(ObjectKind::View, "long", &"x".repeat(BYTES_MAX));
        let long = declare(&mut state, "other", vec![DeclarationChange::Create(long)]);
        assert_eq!(long.unwrap_err().code, Code::ResourceExhausted);
    }
}
