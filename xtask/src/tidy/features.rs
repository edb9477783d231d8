//! Checks that the programs' dependencies are compiled only once, whichever package a Cargo command selects.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use crate::run::{cargo, output_of};

/// The sets of features with which each package is compiled. Build scripts and macros can have a set of their own.
type FeatureSets = BTreeMap<String, BTreeSet<String>>;

pub(super) fn check<'a>(packages: impl Iterator<Item = &'a str>, problems: &mut Vec<String>) -> Result<()> {
    let of_workspace = feature_sets("--workspace")?;
    let of_programs = feature_sets("--package=weir")?;
    let mut varying = BTreeSet::new();
    // Every command compiles xtask first, so it must not wait for the dependencies of weir-features.
    for package in packages.filter(|package| *package != "xtask") {
        for (dependency, sets) in feature_sets(&format!("--package={package}"))? {
            if of_programs.contains_key(&dependency) && !sets.is_subset(&of_workspace[&dependency]) {
                varying.insert(dependency);
            }
        }
    }
    problems.extend(varying.iter().map(|dependency| {
        let wanted = &of_workspace[dependency];
        format!("{dependency}: its features vary between packages: enable {wanted:?} in crates/features/Cargo.toml")
    }));
    Ok(())
}

fn feature_sets(selection: &str) -> Result<FeatureSets> {
    let mut command = cargo();
    // Without a target, Cargo merges the build's copy of a package with the program's, and shows the dependencies of one.
    command.args(["tree", "--locked", "--target=host-tuple", "--prefix=none", "--format={p}|{f}|", selection]);
    let tree = output_of(&mut command)?;
    let mut sets = FeatureSets::new();
    for line in tree.lines() {
        if let [package, features, _] = line.split('|').collect::<Vec<_>>()[..] {
            sets.entry(package.to_owned()).or_default().insert(features.to_owned());
        }
    }
    Ok(sets)
}
