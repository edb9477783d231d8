//! Resolves `$ref` among the documents of a schema, by the name of a registry's reference or by `$id`.

use std::collections::HashMap;

use super::Json;

/// The context in which a subschema's references are resolved.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// The value that `#` denotes.
    root: &'a Json,
    /// The address against which relative references are resolved.
    base: &'a str,
    /// Whether the draft is 2019-09 or later, in which the keywords beside `$ref` apply.
    pub(super) is_modern: bool,
}

impl<'a> Scope<'a> {
    /// Returns the scope within a subschema, which may have its own `$id`.
    pub(super) fn entering(self, json: &'a Json) -> Self {
        let is_ignored = !self.is_modern && json.get("$ref").is_some() && !std::ptr::eq(json, self.root);
        match address(json) {
            Some(base) if !is_ignored => Self { root: json, base, ..self },
            _ => self,
        }
    }
}

/// The documents and the embedded schemas that references can name.
pub(super) struct Documents<'a> {
    by_address: HashMap<&'a str, Scope<'a>>,
    /// The anchors by the address of their root and their name.
    anchors: HashMap<(*const Json, &'a str), &'a Json>,
}

impl<'a> Documents<'a> {
    /// Indexes documents with their names. The main one has the empty name.
    pub(super) fn new(named: impl Iterator<Item = (&'a str, &'a Json)>) -> Self {
        let mut documents = Self { by_address: HashMap::new(), anchors: HashMap::new() };
        for (name, root) in named {
            let draft = root.get("$schema").and_then(Json::as_str).unwrap_or_default();
            let scope = Scope { root, base: name, is_modern: draft.contains("/draft/20") };
            documents.by_address.insert(name, scope);
            documents.index(root, scope);
        }
        documents
    }

    fn index(&mut self, json: &'a Json, scope: Scope<'a>) {
        let scope = scope.entering(json);
        if std::ptr::eq(json, scope.root) {
            self.by_address.entry(scope.base).or_insert(scope);
        }
        let anchor = json.get("$anchor").and_then(Json::as_str).or_else(|| id(json)?.strip_prefix('#'));
        if let Some(anchor) = anchor {
            self.anchors.insert((scope.root, anchor), json);
        }
        let children = json.members().iter().map(|(_, value)| value).chain(json.elements());
        children.for_each(|child| self.index(child, scope));
    }

    pub(super) fn main(&self) -> Option<(&'a Json, Scope<'a>)> {
        self.by_address.get("").map(|scope| (scope.root, *scope))
    }

    pub(super) fn resolve(&self, reference: &'a str, from: Scope<'a>) -> Option<(&'a Json, Scope<'a>)> {
        let (document, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let mut scope = match document {
            "" => from,
            _ => {
                *self.by_address.get(document).or_else(|| self.by_address.get(joined(from.base, document).as_str()))?
            }
        };
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some((self.anchors.get(&(std::ptr::from_ref(scope.root), fragment))?, scope));
        }
        let mut target = scope.root;
        for step in percent_decoded(fragment)?.split('/').skip(1) {
            scope = scope.entering(target);
            let step = step.replace("~1", "/").replace("~0", "~");
            target = target.get(&step).or_else(|| target.elements().get(step.parse::<usize>().ok()?))?;
        }
        Some((target, scope))
    }
}

/// Returns `$id`, which draft 4 calls `id`.
fn id(json: &Json) -> Option<&str> {
    json.get("$id").or_else(|| json.get("id"))?.as_str()
}

fn address(json: &Json) -> Option<&str> {
    id(json).map(|id| id.trim_end_matches('#')).filter(|id| !id.is_empty() && !id.starts_with('#'))
}

/// Resolves a relative address.
fn joined(base: &str, relative: &str) -> String {
    let mut parts: Vec<&str> = base.split('/').collect();
    parts.pop();
    if relative.starts_with('/') {
        // The scheme, an empty part and the host remain.
        parts.truncate(3);
    }
    for part in relative.trim_start_matches('/').split('/') {
        match part {
            "." => {}
            ".." => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

fn percent_decoded(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}
