//! The definitions of all types' formats, casts and functions.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use crate::{Accumulator, Body, Call, Context, Datum, Function, Modifier, Param, Result, Scalar, Values};
use crate::{arrays, comparisons, json, numbers, objects, strings, time};

/// The text and binary formats of a scalar type. No function receives NULL.
#[derive(Clone, Copy)]
pub struct Codec {
    /// Parses the text format.
    pub input: fn(&str, &Context) -> Result<Datum>,
    /// Appends the text format.
    pub output: fn(&Datum, &Context, &mut String),
    /// Parses the binary format.
    pub receive: fn(&[u8]) -> Result<Datum>,
    /// Appends the binary format.
    pub send: fn(&Datum, &mut Vec<u8>),
    /// Rounds, truncates or pads a value as an explicit cast to a type with a modifier does.
    pub apply_modifier: Option<fn(&Datum, Modifier) -> Result<Datum>>,
}

/// Where a cast is applied without being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    /// In any expression.
    Implicit,
    /// Only where a clause, such as LIMIT, requires a type.
    Assignment,
    /// Nowhere.
    Explicit,
}

/// A cast between scalar types. Casts from and to strings need none, because they use the text format.
#[derive(Clone, Copy)]
pub struct CastRule {
    /// Where the cast is applied.
    pub context: CastContext,
    /// Converts a value that is not NULL. The cast has no function if it leaves every [`Datum`] unchanged.
    pub convert: Option<fn(&Call<'_>) -> Result<Datum>>,
}

/// A set of definitions.
#[derive(Default)]
pub struct Registry {
    codecs: BTreeMap<Scalar, Codec>,
    casts: BTreeMap<(Scalar, Scalar), CastRule>,
    functions: BTreeMap<Arc<str>, Vec<Arc<Function>>>,
}

/// Returns the built-in definitions.
pub fn registry() -> &'static Registry {
    static BUILT_IN: LazyLock<Registry> = LazyLock::new(|| {
        let mut registry = Registry::default();
        comparisons::register(&mut registry);
        objects::register(&mut registry);
        numbers::register(&mut registry);
        strings::register(&mut registry);
        time::register(&mut registry);
        json::register(&mut registry);
        arrays::register(&mut registry);
        registry
    });
    &BUILT_IN
}

impl Registry {
    /// Returns the formats of a type.
    pub fn codec(&self, scalar: Scalar) -> Option<&Codec> {
        self.codecs.get(&scalar)
    }

    /// Returns the cast between two types.
    pub fn cast(&self, source: Scalar, target: Scalar) -> Option<&CastRule> {
        self.casts.get(&(source, target))
    }

    /// Returns all casts, with their source and target types.
    pub fn casts(&self) -> impl Iterator<Item = (&(Scalar, Scalar), &CastRule)> {
        self.casts.iter()
    }

    /// Returns the overloads of a function or an operator.
    pub fn overloads(&self, name: &str) -> &[Arc<Function>] {
        self.functions.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns all functions and operators.
    pub fn functions(&self) -> impl Iterator<Item = &Arc<Function>> {
        self.functions.values().flatten()
    }

    /// Defines the formats of a type.
    pub fn add_codec(&mut self, scalar: Scalar, codec: Codec) {
        self.codecs.insert(scalar, codec);
    }

    /// Defines a cast with a function of one argument.
    pub fn add_cast(
        &mut self,
        source: Scalar,
        target: Scalar,
        context: CastContext,
        convert: fn(&Call<'_>) -> Result<Datum>,
    ) {
        self.casts.insert((source, target), CastRule { context, convert: Some(convert) });
    }

    /// Defines a cast that leaves every value unchanged.
    pub fn add_relabelling(&mut self, source: Scalar, target: Scalar, context: CastContext) {
        self.casts.insert((source, target), CastRule { context, convert: None });
    }

    /// Defines a function, and returns it so that further properties can be set.
    pub fn add(&mut self, function: Function) -> &mut Function {
        let overloads = self.functions.entry(Arc::clone(&function.name)).or_default();
        Arc::make_mut(overloads.push_mut(Arc::new(function)))
    }

    /// Defines a function or an operator that returns one value.
    pub fn scalar(
        &mut self,
        name: &str,
        parameters: &[Param],
        result: Param,
        body: impl Fn(&Call<'_>) -> Result<Datum> + Send + Sync + 'static,
    ) -> &mut Function {
        self.add(Function::new(name, parameters, result, Body::Scalar(Arc::new(body))))
    }

    /// Defines a set-returning function.
    pub fn set(
        &mut self,
        name: &str,
        parameters: &[Param],
        result: Param,
        body: impl Fn(&Call<'_>) -> Result<Values> + Send + Sync + 'static,
    ) -> &mut Function {
        self.add(Function::new(name, parameters, result, Body::Set(Arc::new(body))))
    }

    /// Defines an aggregate function.
    pub fn aggregate(
        &mut self,
        name: &str,
        parameters: &[Param],
        result: Param,
        create: impl Fn() -> Box<dyn Accumulator> + Send + Sync + 'static,
    ) -> &mut Function {
        self.add(Function::new(name, parameters, result, Body::Aggregate(Arc::new(create))))
    }
}
