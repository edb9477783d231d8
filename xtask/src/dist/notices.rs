//! Collects the licence notices of all dependencies that are linked into Weir's programs, as those licences require.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::run;

/// The names of licence files and of notices that must be redistributed.
const NAMES: [&str; 4] = ["license", "licence", "copying", "notice"];

/// Renders the third-party notices: a list of all packages, then each distinct text with the packages that include it.
pub(super) fn all() -> Result<String> {
    let metadata = run::resolved()?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let linked = linked(&metadata)?;
    let mut list = String::from("Weir's programs contain these packages, under these licences.\n\n");
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in packages.iter().filter(|package| package["source"].is_string()) {
        let text = |key: &str| package[key].as_str().unwrap_or_default();
        if !linked.contains(text("id")) {
            continue;
        }
        let name = format!("{} {}", text("name"), text("version"));
        writeln!(list, "{name}: {} {}", text("license"), text("repository"))?;
        for found in files(Path::new(text("manifest_path")).parent().context("a manifest lies nowhere")?)? {
            texts.entry(found).or_default().insert(name.clone());
        }
    }
    for (text, packages) in texts {
        let packages: Vec<_> = packages.into_iter().collect();
        write!(list, "\n{}\n{}:\n\n{}\n", "-".repeat(78), packages.join(", "), text.trim_end())?;
    }
    Ok(list)
}

/// Returns the ids of all packages that the programs link, excluding build and dev dependencies.
fn linked(metadata: &Value) -> Result<BTreeSet<String>> {
    let nodes = metadata["resolve"]["nodes"].as_array().context("cargo metadata resolves nothing")?;
    let nodes: BTreeMap<&str, &Value> = nodes.iter().filter_map(|node| Some((node["id"].as_str()?, node))).collect();
    let is_weir = |id: &&&str| id.contains("/weir#");
    let mut next: Vec<&str> = nodes.keys().filter(is_weir).copied().collect();
    let mut found = BTreeSet::new();
    while let Some(id) = next.pop() {
        if !found.insert(id.to_owned()) {
            continue;
        }
        let dependencies = nodes.get(id).and_then(|node| node["deps"].as_array()).into_iter().flatten();
        let is_linked = |dependency: &&Value| {
            dependency["dep_kinds"].as_array().is_some_and(|kinds| kinds.iter().any(|kind| kind["kind"].is_null()))
        };
        next.extend(dependencies.filter(is_linked).filter_map(|dependency| dependency["pkg"].as_str()));
    }
    Ok(found)
}

fn files(directory: &Path) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.file_type()?.is_file() && NAMES.iter().any(|known| name.starts_with(known)) {
            texts.push(String::from_utf8_lossy(&fs::read(entry.path())?).replace("\r\n", "\n"));
        }
    }
    Ok(texts)
}
