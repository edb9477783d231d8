//! Checks that the paths that documentation pages mention exist, as do the headings that they link to and the pages
//! that source files mention.

use std::collections::{BTreeMap, BTreeSet};

use super::crates::Source;

/// Adds a problem for each path that a page or source file mentions but that is not in `files`.
pub(super) fn check(files: &[String], pages: &[Source], sources: &[Source], problems: &mut Vec<String>) {
    let project = Project::new(files, pages);
    problems.extend(pages.iter().flat_map(|page| project.missing_in_page(page)));
    problems.extend(sources.iter().flat_map(|source| project.missing_in_source(source)));
}

/// The project's files and folders, and the headings of its pages.
struct Project<'a> {
    present: BTreeSet<&'a str>,
    headings: BTreeMap<&'a str, BTreeSet<String>>,
}

impl<'a> Project<'a> {
    fn new(files: &'a [String], pages: &'a [Source]) -> Self {
        let mut present = BTreeSet::new();
        for file in files {
            let folders = file.match_indices('/').map(|(end, _)| &file[..end]);
            present.extend(folders.chain([file.as_str()]));
        }
        let headings = pages.iter().map(|page| (page.path.as_str(), headings(&page.text))).collect();
        Self { present, headings }
    }

    /// Returns a problem for each missing page that a source file mentions in comments or hints.
    fn missing_in_source(&self, Source { path, text }: &Source) -> Vec<String> {
        let pages = text.match_indices("docs/").filter_map(|(start, _)| page(&text[start..]));
        pages.filter(|page| !self.present.contains(page)).map(|page| told(path, page)).collect()
    }

    fn missing_in_page(&self, Source { path, text }: &Source) -> Vec<String> {
        let mut missing = Vec::new();
        let mut in_block = false;
        for line in text.lines() {
            if line.trim_start().starts_with("```") {
                in_block = !in_block;
            } else if in_block {
                missing.extend(self.code(line));
            } else {
                missing.extend(line.split('`').skip(1).step_by(2).flat_map(|code| self.code(code)));
                missing.extend(links(line).filter(|link| !self.leads_somewhere(path, link)));
            }
        }
        missing.into_iter().map(|name| told(path, name)).collect()
    }

    /// Returns the nonexistent paths in a code snippet. A word counts as a path if it starts at a top-level directory
    /// or leads to a `.rs` file.
    fn code<'t>(&self, code: &'t str) -> impl Iterator<Item = &'t str> {
        let words = code.split(|c: char| !(c.is_ascii_alphanumeric() || "/._-@*$~:<>".contains(c)));
        words.map(|word| word.trim_end_matches(['.', ':', '/'])).filter(|word| {
            let Some((first, _)) = word.split_once('/') else { return false };
            // This command's arguments are node names, which look like paths.
            if code.starts_with("weir certificates ") {
                return false;
            }
            let is_ours = self.present.contains(first) || word.ends_with(".rs");
            // For a path with a glob or an upper-case placeholder, check only the directory before it.
            let stands_for_any = |part: &&str| part.contains('*') || part.chars().all(|c| c.is_ascii_uppercase());
            let plain: Vec<&str> = word.split('/').take_while(|part| !stands_for_any(part)).collect();
            is_ours && !self.present.contains(plain.join("/").as_str())
        })
    }

    fn leads_somewhere(&self, page: &str, link: &str) -> bool {
        if link.contains("://") {
            return true;
        }
        let (target, heading) = link.split_once('#').map_or((link, None), |(target, heading)| (target, Some(heading)));
        let mut folders: Vec<&str> = page.split('/').collect();
        if !target.is_empty() {
            folders.pop();
        }
        for part in target.split('/').filter(|part| !part.is_empty()) {
            match part {
                ".." => folders.truncate(folders.len().saturating_sub(1)),
                _ => folders.push(part),
            }
        }
        let target = folders.join("/");
        let is_there = |heading| self.headings.get(target.as_str()).is_some_and(|all| all.contains(heading));
        self.present.contains(target.as_str()) && heading.is_none_or(is_there)
    }
}

fn told(path: &str, name: &str) -> String {
    format!("{path}: names {name}, which does not exist")
}

/// Returns the page path at the start of `text`, if any.
fn page(text: &str) -> Option<&str> {
    let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || "/._-".contains(c))).unwrap_or(text.len());
    text[..end].rfind(".md").map(|extension| &text[..extension + 3])
}

/// Returns the targets of the Markdown links in a line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.match_indices("](").filter_map(|(start, _)| line[start + 2..].split_once(')')).map(|(link, _)| link)
}

/// Returns the link anchors of a page's headings.
fn headings(text: &str) -> BTreeSet<String> {
    let titles = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let name = |title: &str| {
        let kept = title.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    titles.map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> Source {
        Source { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn exactly_the_missing_paths_are_reported() {
        // The paths are split so that this file does not mention missing pages.
        let named = concat!("docs", "/a.md");
        let gone = concat!("docs", "/gone.md");
        let files = ["README.md", named, "crates/x/src/lib.rs"].map(str::to_owned);
        let right = "`crates/x/src/lib.rs`, `crates/*/src`, `crates/NAME`, `demo/clicks`, [web](https://x.y/z)\n\
                     ```\ncat crates/x > target/x\n```\n## Two `words`, 3\n[up](../README.md) [here](#two-words-3)\n";
        let pages = [file("README.md", &format!("# Weir\n[a]({named}#two-words-3)\n")), file(named, right)];
        let found = |pages: &[Source], source: &str| {
            let mut problems = Vec::new();
            check(&files, pages, &[file("y.rs", source)], &mut problems);
            problems
        };
        assert!(found(&pages, &format!("//! See {named}.")).is_empty());
        let wrong = format!("`crates/gone.rs` `x/lib.rs` [a](a.md#three) [b](c.md)\n```\ncat {gone}\n```\n");
        let names = ["crates/gone.rs", "x/lib.rs", "a.md#three", "c.md", gone];
        let expected: Vec<_> = names.iter().map(|name| told(named, name)).chain([told("y.rs", gone)]).collect();
        assert_eq!(found(&[file(named, &wrong)], &format!("// {gone} lists it.")), expected);
    }
}
