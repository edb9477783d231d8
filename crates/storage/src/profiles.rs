//! Reads a profile from the shared AWS files, `~/.aws/credentials` and `~/.aws/config`.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use weir_types::{Code, Error, Result};

use crate::StorageConfig;

/// Sets the S3 keys of `config` to those of a profile, and its region and endpoint unless they are set.
pub(crate) fn apply(name: &str, config: &mut StorageConfig, variable: &impl Fn(&str) -> Option<String>) -> Result<()> {
    let mut settings = BTreeMap::new();
    // The file of credentials takes precedence, so it is read last.
    for (path_variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
        let Some(path) = variable(path_variable).or_else(|| Some(format!("{}/.aws/{file}", variable("HOME")?))) else {
            continue;
        };
        match std::fs::read_to_string(&path) {
            Ok(text) => settings.extend(section(&text, name)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(Error::io(format!("could not read {path}"), &error)),
        }
    }
    // A profile with a role would otherwise run with the rights of its source keys.
    let assumes_role = settings.contains_key("role_arn");
    let (Some(id), Some(secret), false) =
        (settings.remove("aws_access_key_id"), settings.remove("aws_secret_access_key"), assumes_role)
    else {
        return Err(Error::new(Code::Unauthenticated, format!("the AWS profile {name} has no keys of its own"))
            .with_hint(
                "Give it aws_access_key_id and aws_secret_access_key on every server. Roles and SSO are not supported.",
            ));
    };
    config.s3_access_key = Some(id);
    config.s3_secret_key = Some(secret);
    config.s3_session_token = settings.remove("aws_session_token");
    config.s3_region = config.s3_region.take().or(settings.remove("region"));
    config.s3_endpoint = config.s3_endpoint.take().or(settings.remove("endpoint_url"));
    Ok(())
}

/// Returns the settings under `[NAME]` or `[profile NAME]`.
fn section(text: &str, name: &str) -> Vec<(String, String)> {
    let mut is_selected = false;
    let mut settings = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_selected = title.trim().strip_prefix("profile ").unwrap_or(title).trim() == name;
        } else if is_selected && let Some((key, value)) = line.split_once('=') {
            settings.push((key.trim().to_ascii_lowercase(), value.trim().to_owned()));
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_combines_both_files_and_needs_keys_of_its_own() {
        let home = tempfile::tempdir().unwrap();
        let write =
            |file, text: &str| crate::Storage::local().put(&home.path().join(file).into(), text.as_bytes()).unwrap();
        write(
            ".aws/config",
            "[profile lake]\nregion = eu-west-1\naws_access_key_id = old\n[profile sso]\nregion = x\n",
        );
        write(
            ".aws/credentials",
            "[default]\naws_session_token=t\n[lake] # team\r\naws_access_key_id=a\naws_secret_access_key = b=\n",
        );
        let variable = |name: &str| (name == "HOME").then(|| home.path().display().to_string());
        let mut config = StorageConfig::default();
        apply("lake", &mut config, &variable).unwrap();
        let expected = [("s3.region", "eu-west-1"), ("s3.access-key", "a"), ("s3.secret-key", "b=")];
        assert!(config == StorageConfig::from_options(expected));
        assert_eq!(apply("sso", &mut config, &variable).unwrap_err().code, Code::Unauthenticated);
    }
}
