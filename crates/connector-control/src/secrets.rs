//! Resolves references to secrets in table options.
//!
//! `'secret:NAME'` refers to a secret of the job's namespace. `'secret:env:NAME'` and `'secret:file:PATH'` refer to an
//! arbitrary environment variable or file. Each process reads a secret locally when it needs it, and never stores or
//! forwards the value.

use std::io::ErrorKind;
use std::path::Path;

use weir_types::connector::SECRET;
use weir_types::connector::settings::{SECRETS_DIRECTORY, SECRETS_NAMESPACE};
use weir_types::graph::ConnectorSpec;
use weir_types::quota::or_default;
use weir_types::{Code, Error, Result};

/// Returns a copy of the table with its secret references resolved. The result must not be displayed, stored or sent.
///
/// # Errors
/// `FAILED_PRECONDITION` if a secret is missing; `INVALID_ARGUMENT` if a reference is malformed.
pub fn resolved(table: &ConnectorSpec) -> Result<ConnectorSpec> {
    let mut resolved = table.clone();
    for (key, place) in named(table) {
        resolved.options.insert(key.to_owned(), read(table, key, place)?);
    }
    Ok(resolved)
}

/// Sets the namespace and secrets directory of a table that refers to namespace secrets. `directory` has one
/// subdirectory per namespace.
pub fn place(table: &mut ConnectorSpec, namespace: &str, directory: Option<&str>) {
    if named(table).any(|(_, place)| !place.contains(':')) {
        table.set(&SECRETS_NAMESPACE, &namespace.to_owned());
        directory.into_iter().for_each(|directory| table.set(&SECRETS_DIRECTORY, &directory.to_owned()));
    }
}

/// Returns the key of an option that refers to an arbitrary environment variable or file, if there is one.
pub fn anywhere(table: &ConnectorSpec) -> Option<&str> {
    named(table).find(|(_, place)| place.contains(':')).map(|(key, _)| key)
}

/// Returns the key and reference of each option that refers to a secret.
fn named(table: &ConnectorSpec) -> impl Iterator<Item = (&str, &str)> {
    let is_secret = |key: &str| table.kind.descriptor().option(key).is_some_and(|option| option.accepts_reference);
    let named = table.options.iter().filter_map(|(key, value)| Some((key.as_str(), value.strip_prefix(SECRET)?)));
    named.filter(move |(key, _)| is_secret(key))
}

fn read(table: &ConnectorSpec, key: &str, place: &str) -> Result<String> {
    let missing = |what: String| {
        Error::new(Code::FailedPrecondition, format!("could not read the secret of option '{key}': {what}")).with_hint(
            "Provide it on all JobManagers and TaskManagers: set a variable before they start, or put a file at \
             the same path.",
        )
    };
    match place.split_once(':') {
        Some(("env", name)) => std::env::var(name).map_err(|_| missing(format!("this process has no variable {name}"))),
        Some(("file", path)) => text_of(Path::new(path)).map_err(|error| missing(format!("{path}: {error}"))),
        None if is_name(place) => {
            let namespace = or_default(table.setting(&SECRETS_NAMESPACE).unwrap_or_default());
            let file = table.text_setting(&SECRETS_DIRECTORY).map(|directory| Path::new(directory).join(&namespace).join(place));
            let mut lacks = String::new();
            if let Some(file) = file {
                match text_of(&file) {
                    Err(error) if error.kind() == ErrorKind::NotFound => lacks = format!("no file {} and ", file.display()),
                    read => return read.map_err(|error| missing(format!("{}: {error}", file.display()))),
                }
            }
            let variable = format!("WEIR_SECRET_{namespace}__{place}");
            std::env::var(&variable).map_err(|_| missing(format!("this process has {lacks}no variable {variable}")))
        }
        _ => Err(Error::invalid(format!("option '{key}' has an invalid secret reference")).with_hint(
            "Write 'secret:NAME', with letters, digits and single '_' or '-' between them; or 'secret:env:NAME', or 'secret:file:PATH'.",
        )),
    }
}

/// Returns whether `name` is a valid secret name, which cannot escape its namespace as a file name or as part of a
/// variable name.
fn is_name(name: &str) -> bool {
    name.split(['_', '-']).all(|part| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric()))
}

fn text_of(file: &Path) -> std::io::Result<String> {
    // Strip the trailing newline that editors add.
    Ok(std::fs::read_to_string(file)?.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use weir_connector_kinds::kafka::KIND;

    use super::*;

    #[test]
    fn secret_references_are_resolved_only_in_secret_options() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("password");
        std::fs::write(&file, "pass word\n").unwrap();
        let table = |value: &str| {
            let options = [("properties.ssl.key.password", value), ("topic", "secret:env:PATH")];
            let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            ConnectorSpec { kind: KIND, options }
        };
        let password =
            |value: &str| resolved(&table(value)).map(|table| table.options["properties.ssl.key.password"].clone());
        assert_eq!(password(&format!("secret:file:{}", file.display())).unwrap(), "pass word");
        assert_eq!(password("secret:env:PATH").unwrap(), std::env::var("PATH").unwrap());
        assert_eq!(password("plain").unwrap(), "plain");
        assert!(password("secret:env:NO_SUCH_SECRET").unwrap_err().hint.is_some());
        assert!(password("secret:file:/no/such").is_err() && password("secret:PATH").is_err());
        assert_eq!(resolved(&table("x")).unwrap().options["topic"], "secret:env:PATH", "it is none");
    }

    #[test]
    fn a_name_means_a_secret_of_the_jobs_namespace_and_of_no_other() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("shop")).unwrap();
        std::fs::write(folder.path().join("shop/kafka_1"), "sesame\n").unwrap();
        let password = |namespace: &str, value: &str| {
            let key = "properties.ssl.key.password";
            let mut table = ConnectorSpec { kind: KIND, options: [(key.to_owned(), value.to_owned())].into() };
            place(&mut table, namespace, folder.path().to_str());
            resolved(&table).map(|table| table.options[key].clone())
        };
        assert_eq!(password("shop", "secret:kafka_1").unwrap(), "sesame");
        let missing = password("bank", "secret:kafka_1").unwrap_err().message;
        assert!(missing.ends_with("bank/kafka_1 and no variable WEIR_SECRET_bank__kafka_1"), "{missing}");
        for way_out in ["secret:../shop/kafka_1", "secret:/etc/hostname", "secret:b__kafka", "secret:_x", "secret:"] {
            assert_eq!(password("bank", way_out).unwrap_err().code, Code::InvalidArgument, "{way_out}");
        }
    }
}
