//! Finds a message type by its full name or by the name of its Java class.

use std::collections::HashSet;
use std::path::Path;

use prost_reflect::{DescriptorPool, FileDescriptor, Kind, MessageDescriptor};
use weir_types::{Error, Result};

/// Returns the message that `class` names.
///
/// # Errors
/// `INVALID_ARGUMENT` if there is none.
pub fn find_message(pool: &DescriptorPool, class: &str) -> Result<MessageDescriptor> {
    // `$` separates nested classes in Java.
    let wanted = class.trim().replace('$', ".");
    let messages = || pool.all_messages().filter(|message| !message.is_map_entry());
    let found = messages().find(|message| message.full_name() == wanted || java_names(message).contains(&wanted));
    // From edition 2024 on, Java's classes are not nested in an outer class by default.
    let found = found.or_else(|| messages().find(|message| java_class(message, None) == wanted));
    found.ok_or_else(|| {
        let all: Vec<String> = pool
            .all_messages()
            .filter(|message| !message.is_map_entry() && !message.full_name().starts_with("google."))
            .map(|message| message.full_name().to_owned())
            .take(20)
            .collect();
        Error::invalid(format!("the schema has no message '{class}'"))
            .with_detail(format!("It has {}.", all.join(", ")))
    })
}

/// Returns the message that `class` names. By default, returns the only top-level message of `file` that has all `columns`, or else
/// the only one that no other refers to. The order of the messages says nothing about which of them a topic holds.
///
/// # Errors
/// `INVALID_ARGUMENT` if there is no such message, or more than one.
pub fn select_message(file: &FileDescriptor, class: Option<&str>, columns: &[&str]) -> Result<MessageDescriptor> {
    if let Some(class) = class {
        return find_message(file.parent_pool(), class);
    }
    let has_columns =
        |message: &MessageDescriptor| columns.iter().all(|name| message.get_field_by_name(name).is_some());
    let mut candidates: Vec<_> = file.messages().filter(has_columns).collect();
    if candidates.is_empty() {
        candidates.extend(file.messages());
    }
    if candidates.len() > 1 {
        let parts = referenced_messages(file);
        candidates.retain(|message| !parts.contains(message.full_name()));
    }
    if let [only] = &candidates[..] {
        return Ok(only.clone());
    }
    let all: Vec<String> = file.messages().map(|message| message.full_name().to_owned()).take(20).collect();
    if all.is_empty() {
        return Err(Error::invalid("the schema defines no message"));
    }
    let what = format!(
        "the schema has several messages ({}), and 'proto-registry.message-class-name' is not set",
        all.join(", ")
    );
    Err(Error::invalid(what).with_hint("Set this option to the message that the table's records have."))
}

/// Returns the full names of the messages that are the type of a field within another top-level message of `file`.
fn referenced_messages(file: &FileDescriptor) -> HashSet<String> {
    let mut names = HashSet::new();
    for outermost in file.messages() {
        let mut open = vec![outermost.clone()];
        while let Some(message) = open.pop() {
            open.extend(message.child_messages());
            for field in message.fields() {
                if let Kind::Message(referenced) = field.kind()
                    && referenced != outermost
                {
                    names.insert(referenced.full_name().to_owned());
                }
            }
        }
    }
    names
}

/// The names that Java's class for a message can have.
fn java_names(message: &MessageDescriptor) -> Vec<String> {
    let options = message.parent_file_descriptor_proto().options.as_ref();
    if options.is_some_and(|options| options.java_multiple_files()) {
        return vec![java_class(message, None)];
    }
    if let Some(outer) = options.and_then(|options| options.java_outer_classname.as_deref()) {
        return vec![java_class(message, Some(outer))];
    }
    // `protoc` adds the suffix if a service, or a type at any depth, has the name of the outer class.
    let outer = outer_class(&message.parent_file());
    vec![java_class(message, Some(&outer)), java_class(message, Some(&format!("{outer}OuterClass")))]
}

/// The name of a message's class within the given outer class.
fn java_class(message: &MessageDescriptor, outer: Option<&str>) -> String {
    let options = message.parent_file_descriptor_proto().options.as_ref();
    let package = options.and_then(|options| options.java_package.as_deref()).unwrap_or(message.package_name());
    let within = message.full_name().strip_prefix(message.package_name()).unwrap_or_default().trim_start_matches('.');
    let parts = [Some(package).filter(|package| !package.is_empty()), outer, Some(within)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(".")
}

/// Returns the default name of a file's outer Java class, which is derived from the file name.
fn outer_class(file: &FileDescriptor) -> String {
    let stem = Path::new(file.name()).file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let mut name = String::new();
    let mut begins = true;
    for next in stem.chars() {
        if next.is_ascii_alphanumeric() {
            name.push(if begins { next.to_ascii_uppercase() } else { next });
        }
        begins = !next.is_ascii_alphabetic();
    }
    name
}
