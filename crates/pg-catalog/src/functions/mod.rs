//! The functions that describe the session and its objects.

mod descriptions;
mod privileges;
mod session;
mod sizes;
mod types;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use weir_pg_types::{Body, Call, Datum, Error, Function, Param, Result, Values, Volatility};

use crate::SystemCatalog;
use crate::objects::Relation;

type Evaluation<T> = Arc<dyn Fn(&SystemCatalog, &Call<'_>) -> Result<T> + Send + Sync>;

enum Implementation {
    Scalar(Evaluation<Datum>),
    Set(Evaluation<Vec<Datum>>),
}

/// An overload that needs the catalogs of a statement.
pub(crate) struct Definition {
    /// The function, with a body that fails.
    unbound: Function,
    implementation: Implementation,
}

impl Definition {
    /// Returns the function that reads `catalog`.
    pub(crate) fn bind(&self, catalog: &Arc<SystemCatalog>) -> Function {
        let catalog = Arc::clone(catalog);
        let body = match &self.implementation {
            Implementation::Scalar(evaluate) => {
                let evaluate = Arc::clone(evaluate);
                Body::Scalar(Arc::new(move |call| evaluate(&catalog, call)))
            }
            Implementation::Set(evaluate) => {
                let evaluate = Arc::clone(evaluate);
                Body::Set(Arc::new(move |call| Ok(Box::new(evaluate(&catalog, call)?.into_iter().map(Ok)) as Values)))
            }
        };
        Function { body, ..self.unbound.clone() }
    }
}

/// The overloads by their names.
#[derive(Default)]
struct Library(BTreeMap<&'static str, Vec<Definition>>);

static LIBRARY: LazyLock<Library> = LazyLock::new(|| {
    let mut library = Library::default();
    descriptions::register(&mut library);
    privileges::register(&mut library);
    session::register(&mut library);
    sizes::register(&mut library);
    types::register(&mut library);
    library
});

pub(crate) fn overloads(name: &str) -> &'static [Definition] {
    LIBRARY.0.get(name).map_or(&[], Vec::as_slice)
}

/// Returns all overloads, which cannot be called.
pub(crate) fn signatures() -> impl Iterator<Item = &'static Function> {
    LIBRARY.0.values().flatten().map(|definition| &definition.unbound)
}

impl Library {
    /// Defines a strict and stable function that returns one value.
    fn scalar(
        &mut self,
        name: &'static str,
        parameters: &[Param],
        result: Param,
        evaluate: impl Fn(&SystemCatalog, &Call<'_>) -> Result<Datum> + Send + Sync + 'static,
    ) -> &mut Function {
        let unbound = Function::new(name, parameters, result, Body::Scalar(Arc::new(|_| Err(unbound_error()))));
        self.add(name, unbound, Implementation::Scalar(Arc::new(evaluate)))
    }

    /// Defines a function that always returns `value`.
    fn constant(&mut self, name: &'static str, parameters: &[Param], result: Param, value: Datum) {
        self.scalar(name, parameters, result, move |_, _| Ok(value.clone()));
    }

    /// Defines a set-returning function with output parameters.
    fn set(
        &mut self,
        name: &'static str,
        parameters: &[Param],
        columns: &'static [(&'static str, Param)],
        evaluate: fn(&SystemCatalog, &Call<'_>) -> Result<Vec<Datum>>,
    ) {
        let result = if let [(_, only)] = columns { *only } else { Param::Record };
        let unbound = Function::new(name, parameters, result, Body::Set(Arc::new(|_| Err(unbound_error()))));
        self.add(name, unbound, Implementation::Set(Arc::new(evaluate))).with_columns(columns);
    }

    fn add(&mut self, name: &'static str, unbound: Function, implementation: Implementation) -> &mut Function {
        let definition = self.0.entry(name).or_default().push_mut(Definition { unbound, implementation });
        definition.unbound.with_volatility(Volatility::Stable)
    }
}

fn unbound_error() -> Error {
    Error::internal("a function was called without the system catalogs")
}

/// Returns an argument of type `oid`, or of one of its aliases.
fn oid(call: &Call<'_>, index: usize) -> Result<u32> {
    Ok(call.int(index)? as u32)
}

/// Returns the relation that an argument identifies. An unknown name is an error, but an unknown id is not.
fn relation<'a>(catalog: &'a SystemCatalog, call: &Call<'_>, index: usize) -> Result<Option<&'a Relation>> {
    match call.get(index).as_text() {
        Some(name) => catalog.relation_named(name).map(Some),
        None => Ok(catalog.objects().relation(oid(call, index)?)),
    }
}

fn record<const FIELDS: usize>(fields: [Datum; FIELDS]) -> Datum {
    Datum::Record(fields.into())
}
