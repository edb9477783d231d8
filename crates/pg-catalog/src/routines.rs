//! The signatures of the built-in functions and operators, with their ids.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use weir_pg_types::{Body, Function, Param, Type, Volatility, registry};

use crate::functions;
use crate::objects::{CATALOG_SCHEMA, INFORMATION_SCHEMA};
use crate::types::{ANY_ARRAY_OID, CSTRING_OID, INTERNAL_OID, TypeDescription, parameter_oid, type_name};

/// The id of the first routine. The others follow in the order of their names.
const FIRST_OID: u32 = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoutineKind {
    Scalar,
    Set,
    Aggregate,
    OrderedSet,
    Window,
}

/// An entry of `pg_proc` or `pg_operator`.
pub(crate) struct Routine {
    pub(crate) oid: u32,
    pub(crate) name: Arc<str>,
    pub(crate) kind: RoutineKind,
    pub(crate) parameter_oids: Vec<u32>,
    pub(crate) parameter_names: &'static [&'static str],
    pub(crate) defaults: &'static [&'static str],
    pub(crate) is_variadic: bool,
    pub(crate) result_oid: u32,
    pub(crate) columns: &'static [(&'static str, Param)],
    pub(crate) is_strict: bool,
    pub(crate) volatility: Volatility,
}

/// The routines of one catalog, in the order of their names and ids.
pub(crate) struct Routines(Vec<Routine>);

pub(crate) static FUNCTIONS: LazyLock<Routines> = LazyLock::new(|| {
    let general = registry().functions().map(|function| &**function).filter(|function| !function.is_operator());
    let callable = general.chain(functions::signatures()).map(Routine::of_function);
    Routines::new(callable.chain(TypeDescription::all().flat_map(format_routines)))
});

pub(crate) static OPERATORS: LazyLock<Routines> = LazyLock::new(|| {
    let operators = registry().functions().filter(|function| function.is_operator());
    Routines::new(operators.map(|operator| Routine::of_function(operator)))
});

impl Routines {
    fn new(routines: impl Iterator<Item = Routine>) -> Self {
        let mut signatures = BTreeSet::new();
        let is_new = |routine: &Routine| signatures.insert((Arc::clone(&routine.name), routine.parameter_oids.clone()));
        let mut routines: Vec<Routine> = routines.filter(is_new).collect();
        routines.sort_by(|left, right| left.name.cmp(&right.name));
        for (routine, oid) in routines.iter_mut().zip(FIRST_OID..) {
            routine.oid = oid;
        }
        Self(routines)
    }

    pub(crate) fn all(&self) -> &[Routine] {
        &self.0
    }

    pub(crate) fn with_oid(&self, oid: u32) -> Option<&Routine> {
        self.0.get(oid.checked_sub(FIRST_OID)? as usize)
    }

    pub(crate) fn named(&self, name: &str) -> &[Routine] {
        let start = self.0.partition_point(|routine| &*routine.name < name);
        let end = self.0.partition_point(|routine| &*routine.name <= name);
        &self.0[start..end]
    }
}

impl Routine {
    fn of_function(function: &Function) -> Self {
        Self {
            oid: 0,
            name: Arc::clone(&function.name),
            kind: match function.body {
                Body::Scalar(_) | Body::Comparison(_) => RoutineKind::Scalar,
                Body::Set(_) => RoutineKind::Set,
                Body::Aggregate(_) => RoutineKind::Aggregate,
                Body::OrderedSet(_) => RoutineKind::OrderedSet,
                Body::Window(_) => RoutineKind::Window,
            },
            parameter_oids: function.parameters.iter().copied().map(parameter_oid).collect(),
            parameter_names: function.parameter_names,
            defaults: function.defaults,
            is_variadic: function.is_variadic,
            result_oid: parameter_oid(function.result),
            columns: function.columns,
            is_strict: function.is_strict,
            volatility: function.volatility,
        }
    }

    pub(crate) fn schema(&self) -> &'static str {
        if self.name.starts_with("_pg_") { INFORMATION_SCHEMA } else { CATALOG_SCHEMA }
    }

    /// Returns the declared types of the parameters. That of a variadic parameter is an array.
    pub(crate) fn declared_oids(&self) -> Vec<u32> {
        let mut oids = self.parameter_oids.clone();
        if let Some(last) = oids.last_mut().filter(|_| self.is_variadic)
            && let Some(element) = TypeDescription::with_oid(*last).filter(|element| element.array_oid != 0)
        {
            *last = element.array_oid;
        }
        oids
    }

    /// Returns the parameters as `CREATE FUNCTION` lists them.
    pub(crate) fn parameter_list(&self, has_defaults: bool) -> String {
        let count = self.parameter_oids.len();
        let input = |(position, oid): (usize, u32)| {
            let mode = (self.is_variadic && position + 1 == count).then_some("VARIADIC");
            let default = (position + self.defaults.len()).checked_sub(count).filter(|_| has_defaults);
            let default = default.map(|index| format!("DEFAULT '{}'", self.defaults[index]));
            let words = [mode, self.parameter_names.get(position).copied(), Some(type_name(oid)), default.as_deref()];
            words.into_iter().flatten().collect::<Vec<_>>().join(" ")
        };
        let outputs =
            self.columns.iter().map(|(name, column)| format!("OUT {name} {}", type_name(parameter_oid(*column))));
        self.declared_oids().into_iter().enumerate().map(input).chain(outputs).collect::<Vec<_>>().join(", ")
    }
}

/// Returns the input and output functions of a type. Queries cannot call them, but drivers join `pg_type` to them.
fn format_routines(description: &TypeDescription) -> [Routine; 4] {
    let oid = if description.is_array() { ANY_ARRAY_OID } else { description.oid };
    let extra: &[u32] = if description.has_input_arguments() { &[Type::OID.oid(), Type::INT4.oid()] } else { &[] };
    let signatures = [
        ("in", [&[CSTRING_OID], extra].concat(), oid),
        ("out", vec![oid], CSTRING_OID),
        ("recv", [&[INTERNAL_OID], extra].concat(), oid),
        ("send", vec![oid], Type::BYTEA.oid()),
    ];
    signatures.map(|(suffix, parameter_oids, result_oid)| Routine {
        oid: 0,
        name: format!("{}{suffix}", description.routine_prefix).into(),
        kind: RoutineKind::Scalar,
        parameter_oids,
        parameter_names: &[],
        defaults: &[],
        is_variadic: false,
        result_oid,
        columns: &[],
        is_strict: true,
        volatility: Volatility::Immutable,
    })
}
