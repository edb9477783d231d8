//! Tests that the protocol number changes whenever the messages or the rules of the replicated log change.

use std::path::{Path, PathBuf};

use weir_coordination::metadata::RULES;
use weir_types::release::PROTOCOL;

const HISTORY: &str = "protocol-numbers.txt";

/// Returns the definitions in a `.proto` file without its comments and layout, which no server can observe.
fn definitions(source: &str) -> String {
    let lines = source.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    lines.flat_map(str::split_whitespace).collect()
}

/// Returns the 64-bit FNV-1a hash. The standard library's hasher may change between versions of Rust.
fn digest(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// Returns all `.proto` files. The client's messages count too, because JobManagers store and forward them.
fn proto_files(root: &Path) -> Vec<PathBuf> {
    let entries = ["proto", "stored/proto"].into_iter().flat_map(|name| root.join(name).read_dir().unwrap());
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    files
}

#[test]
fn the_protocol_number_changes_with_the_protocol() {
    let root = &Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |file: &PathBuf| std::fs::read_to_string(file).unwrap();
    let messages: String = proto_files(root).iter().map(|file| definitions(&read(file))).collect();
    let current = format!("{:016x} {RULES}", digest(&messages));

    let history = read(&root.join(HISTORY));
    let entries = history.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_once(' ').unwrap());
    let entries: Vec<(u32, &str)> = entries.map(|(number, protocol)| (number.parse().unwrap(), protocol)).collect();
    assert!(entries.is_sorted_by(|earlier, later| earlier.0 < later.0), "the numbers in {HISTORY} must increase");
    let (number, recorded) = *entries.last().unwrap();
    assert!(
        recorded == current,
        "the protocol has changed: set the number in crates/types/src/release.rs to {next}, and append the line \
         `{next} {current}` to proto/{HISTORY}",
        next = number + 1
    );
    assert_eq!(number, PROTOCOL, "proto/{HISTORY} must end with the line `{PROTOCOL} {current}`");
}

#[test]
fn a_field_changes_the_digest_but_a_comment_does_not() {
    let of = |source| digest(&definitions(source));
    let original = of("message A { uint32 a = 1; }");
    assert_eq!(of("// A message.\nmessage A {\n  uint32 a = 1; // a field\n}\n"), original);
    assert_ne!(of("message A { uint32 a = 2; }"), original);
    assert_ne!(of("message A { uint32 a = 1; bool b = 2; }"), original);
}
