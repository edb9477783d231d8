//! Checks the crates whose modules form layers.
//!
//! In such a crate, `lib.rs` declares the modules from the lowest layer to the highest, and no module imports from one
//! that is declared after it. A reader of one layer therefore needs to know only the earlier layers, and there are no
//! import cycles.

use super::Source;

/// The source directories of the crates whose modules are layered.
const LAYERED: [&str; 2] = ["crates/sql/src/", "crates/pg-sql/src/"];

/// Returns a problem for each import from a higher layer.
pub(super) fn upward(sources: &[Source]) -> Vec<String> {
    let mut problems = Vec::new();
    for folder in LAYERED {
        let own = || sources.iter().filter_map(|source| Some((source.path.strip_prefix(folder)?, &source.text)));
        let Some((_, root)) = own().find(|(inside, _)| *inside == "lib.rs") else { continue };
        let declarations = root.lines().map(|line| line.trim_start_matches("pub "));
        let layers: Vec<&str> = declarations.filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')).collect();
        let place = |module: &str| layers.iter().position(|layer| *layer == module);
        for (inside, text) in own().filter(|(inside, _)| *inside != "lib.rs") {
            let layer = inside.split(['/', '.']).next().unwrap_or_default();
            let above = imported(text).into_iter().filter(|module| place(module) > place(layer));
            problems.extend(above.map(|module| {
                format!(
                    "{folder}{inside}: imports from {module}, a layer above {layer}: see the order in {folder}lib.rs"
                )
            }));
        }
    }
    problems
}

/// Returns the crate's modules that a source file refers to, ignoring tests and comments.
fn imported(text: &str) -> Vec<&str> {
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = Vec::new();
    for (start, path) in code.match_indices("crate::") {
        let line = code[..start].rsplit('\n').next().unwrap_or_default();
        let rest = &code[start + path.len()..];
        if line.trim_start().starts_with("//") {
            continue;
        }
        // An import list also yields item names. That is harmless, because no item has the name of a module.
        let is_list = rest.starts_with('{');
        let end = if is_list { rest.find(';') } else { rest.find(|c: char| !is_part(c)) };
        found.extend(rest[..end.unwrap_or(rest.len())].split(|c: char| !is_part(c)).filter(|name| !name.is_empty()));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_import_only_from_lower_layers() {
        let file = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
        let problems = |path: &str, text: &str| {
            let root = file("crates/sql/src/lib.rs", "mod low;\n\n// Above it.\nmod high;\n");
            upward(&[root, file(path, text)]).len()
        };
        assert_eq!(problems("crates/sql/src/high/part.rs", "use crate::low::Thing;\n"), 0);
        assert_eq!(problems("crates/sql/src/low.rs", "/// See [`crate::high`].\nuse crate::low::part::Thing;\n"), 0);
        assert_eq!(problems("crates/sql/src/low.rs", "use crate::high::Thing;\n"), 1);
        assert_eq!(problems("crates/sql/src/low.rs", "use crate::{error, high::Thing};\n"), 1);
        assert_eq!(problems("crates/sql/src/low/part.rs", "fn f() -> crate::high::Thing {}\n"), 1);
        assert_eq!(problems("crates/state/src/low.rs", "use crate::high::Thing;\n"), 0);
    }
}
