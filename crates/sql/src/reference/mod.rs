//! The documentation of every built-in function, for `SHOW FUNCTIONS`, `DESCRIBE FUNCTION`, tab completion and
//! `docs/sql/function-reference.md`.
//!
//! It is part of the planner because the registry of scalar functions lacks aggregates, and the functions that the
//! binder expands to other expressions.

mod aggregates;
mod collections;
mod general;
mod math;
mod streaming;
mod strings;
mod time;

/// All categories, in the order of the reference page.
pub static CATEGORIES: &[Category] = &[
    general::CONDITIONAL,
    strings::STRINGS,
    strings::REGULAR_EXPRESSIONS,
    strings::ENCODINGS,
    math::MATH,
    time::TIME,
    collections::COLLECTIONS,
    collections::JSON,
    general::TYPES,
    aggregates::AGGREGATES,
    aggregates::OVER,
    streaming::TABLES,
    streaming::GROUP_WINDOWS,
    streaming::WATERMARKS,
    streaming::PATTERNS,
];

/// A group of related functions.
#[derive(Debug)]
pub struct Category {
    /// The heading on the reference page.
    pub title: &'static str,
    /// The table that the examples select from, if they need one.
    pub input: Option<&'static str>,
    /// The functions.
    pub functions: &'static [FunctionDoc],
}

/// The documentation of one function.
#[derive(Debug)]
pub struct FunctionDoc {
    /// The syntax of a call, starting with the name, and the result type if it is fixed.
    pub signature: &'static str,
    /// Other names of the function, in upper case.
    pub aliases: &'static [&'static str],
    /// The function's behaviour, in Markdown.
    pub description: &'static str,
    /// An example, unless the function can only be shown in a whole query.
    pub example: Option<Example>,
    /// The section of `docs/sql` that explains a function without an example.
    pub section: Option<&'static str>,
}

/// An expression and its result.
#[derive(Clone, Copy, Debug)]
pub struct Example {
    /// The SQL expression.
    pub expression: &'static str,
    /// The result, cast to STRING. The results of several rows are separated by `; `.
    pub result: &'static str,
}

/// Finds a function by its name or an alias, ignoring case.
pub fn lookup(name: &str) -> Option<(&'static Category, &'static FunctionDoc)> {
    entries().find(|(_, function)| function.names().any(|known| known.eq_ignore_ascii_case(name)))
}

/// Iterates over the names and aliases of all functions, in upper case.
pub fn names() -> impl Iterator<Item = &'static str> {
    entries().flat_map(|(_, function)| function.names())
}

fn entries() -> impl Iterator<Item = (&'static Category, &'static FunctionDoc)> {
    CATEGORIES.iter().flat_map(|category| category.functions.iter().map(move |function| (category, function)))
}

const fn function(signature: &'static str, description: &'static str) -> FunctionDoc {
    FunctionDoc { signature, aliases: &[], description, example: None, section: None }
}

impl FunctionDoc {
    /// Returns the function's name, in upper case.
    pub fn name(&self) -> &'static str {
        self.signature.split(['(', ' ']).next().unwrap_or_default()
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name()).chain(self.aliases.iter().copied())
    }

    const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    const fn example(self, expression: &'static str, result: &'static str) -> Self {
        Self { example: Some(Example { expression, result }), ..self }
    }

    const fn see(self, section: &'static str) -> Self {
        Self { section: Some(section), ..self }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_function_of_the_registry_is_documented_once() {
        let entries = |name: &str| super::names().filter(|known| known.eq_ignore_ascii_case(name)).count();
        let names = weir_functions::registry().names().into_iter().chain(super::names());
        assert_eq!(names.filter(|name| entries(name) != 1).collect::<Vec<_>>(), [""; 0]);
    }
}
