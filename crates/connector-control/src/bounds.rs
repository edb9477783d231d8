//! Checks that the paths in a table's options are under its permitted roots.

use std::path::Path;

use weir_connector_kinds::{http, iceberg, jdbc};
pub use weir_durable::bounds::Bounds;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

/// The key suffixes of options whose value is a path.
const PATH_KEYS: [&str; 3] = ["path", ".location", "schema-file"];

/// Returns the files and directories that a table's options refer to.
pub fn paths(table: &ConnectorSpec) -> impl Iterator<Item = &Path> {
    let named = table.options.iter().filter_map(|(key, value)| {
        let is_url = key.ends_with("url") && value.trim_start().starts_with("file:");
        let is_path = PATH_KEYS.iter().any(|end| key.ends_with(end));
        (is_url || is_path).then(|| Path::new(value.strip_prefix("file://").unwrap_or(value)))
    });
    let certificates = jdbc::certificate_files(table).into_iter().flatten().chain(http::certificate_files(table));
    let warehouse = iceberg::warehouse_directory(table).map(|path| path.strip_prefix("file://").unwrap_or(path));
    named.chain(certificates.chain(warehouse).map(Path::new))
}

/// Returns whether a table can open files. Those of a table in a catalog are named by its metadata.
pub fn has_files(table: &ConnectorSpec) -> bool {
    table.kind.descriptor().catalog.is_some() || paths(table).next().is_some()
}

/// Checks that all paths of a table are under its permitted roots.
///
/// # Errors
/// See [`Bounds::resolve`].
pub fn check(table: &ConnectorSpec) -> Result<()> {
    let bounds = Bounds::of(table);
    paths(table).try_for_each(|path| bounds.check(path))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use weir_connector_kinds::{ALL, kafka};
    use weir_types::connector::settings;

    use super::*;

    #[test]
    fn files_of_certificates_schemas_and_tokens_are_paths_too() {
        let options = [
            ("properties.sasl.oauthbearer.token.endpoint.url", "file:///a"),
            ("properties.ssl.keystore.location", "/b"),
            ("topic", "/none"),
            ("value.avro-confluent.url", "http://schemas.example"),
            ("value.protobuf.schema-file", "file:///c"),
        ];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut table = ConnectorSpec { kind: kafka::KIND, options };
        assert_eq!(paths(&table).collect::<Vec<_>>(), ["/a", "/b", "/c"].map(Path::new));
        check(&table).unwrap();
        Bounds::new(["/a", "/b"].map(PathBuf::from)).impose(&mut table);
        assert_eq!(check(&table).unwrap_err().message, "/c is outside the allowed root directories");
    }

    #[test]
    fn scripts_cannot_set_options_reserved_for_the_jobmanager() {
        for key in [
            settings::ROOTS.key(),
            settings::CLOUD_IDENTITY.key(),
            settings::HOSTS.key(),
            settings::SECRETS_NAMESPACE.key(),
            settings::SECRETS_DIRECTORY.key(),
        ] {
            assert!(ALL.iter().all(|kind| kind.descriptor().option(key).is_none()), "{key}");
        }
    }
}
