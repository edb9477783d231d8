//! Implementations of the scalar functions, with one module per family.

mod arrays;
pub(crate) mod cast;
mod compare;
pub(crate) mod decimal;
mod encoding;
mod equality;
mod hash;
mod instants;
pub(crate) mod json;
mod lists;
pub(crate) mod maps;
mod math;
pub(crate) mod nested;
mod once;
mod ordered;
pub(crate) mod percentile;
mod printf;
pub(crate) mod random;
pub(crate) mod regular;
mod search;
pub(crate) mod seeded;
mod split;
mod steps;
mod temporal;
mod text;
pub(crate) mod time_text;
mod url;
pub(crate) mod watermark;
pub(crate) mod words;
mod write;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

use crate::definition::Definition;

/// Returns all function definitions.
pub(crate) fn all() -> impl Iterator<Item = &'static Definition> {
    [
        arrays::FUNCTIONS,
        cast::FUNCTIONS,
        compare::FUNCTIONS,
        decimal::FUNCTIONS,
        encoding::FUNCTIONS,
        hash::FUNCTIONS,
        instants::FUNCTIONS,
        json::FUNCTIONS,
        json::BUILDERS,
        maps::FUNCTIONS,
        math::FUNCTIONS,
        nested::FUNCTIONS,
        once::FUNCTIONS,
        ordered::FUNCTIONS,
        equality::FUNCTIONS,
        percentile::FUNCTIONS,
        crate::postgres::FUNCTIONS,
        crate::postgres::numerics::FUNCTIONS,
        printf::FUNCTIONS,
        random::FUNCTIONS,
        regular::FUNCTIONS,
        seeded::FUNCTIONS,
        temporal::FUNCTIONS,
        text::FUNCTIONS,
        time_text::FUNCTIONS,
        url::FUNCTIONS,
        watermark::FUNCTIONS,
        words::FUNCTIONS,
    ]
    .into_iter()
    .flatten()
}

/// Returns the functions whose result type depends on the value of a constant argument, which a type signature cannot
/// express.
pub(crate) fn special() -> Vec<Arc<ScalarUDF>> {
    vec![Arc::new(ScalarUDF::new_from_impl(nested::Field::new()))]
}
