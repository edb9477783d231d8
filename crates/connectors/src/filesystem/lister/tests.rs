//! Tests the comparison of files with their earlier versions, and the sharing of listings.

use std::io::Write;
use std::path::Path;

use arrow_schema::{DataType, Field, Schema};
use weir_dataflow::listing::{Extent, Predecessor};

use super::*;
use crate::testing::Table;

fn lister(directory: &Path, options: &[(&str, &str)]) -> Lister {
    let path = directory.display().to_string();
    let options = [&[("path", path.as_str()), ("format", "csv")], options].concat();
    let table = Table::new(kind::KIND, &options, Schema::new(vec![Field::new("s", DataType::Utf8, true)]));
    Lister {
        files: Arc::new(TableFiles::of(&table.connector).unwrap()),
        metadata: Arc::new(Metadata::new(&table.spec()).unwrap()),
        reading: Reading::new(&table.connector, 1).unwrap(),
        connector: table.connector,
        warnings: SourceWarnings::default(),
        last: shared_listing(&path),
    }
}

#[test]
fn a_file_is_new_unless_it_still_has_the_bytes_that_were_read() {
    let directory = tempfile::tempdir().unwrap();
    let lister = lister(directory.path(), &[]);
    let listed = ListedFile { path: "a".to_owned(), version: FileVersion::default(), identity: None };
    let write = |text: &str| std::fs::write(directory.path().join("a"), text).unwrap();
    write("1\n2\n");
    let read = VersionTracker::start(&lister.files.open("a").unwrap(), listed.version, true).unwrap().opened;
    for (text, change, warnings) in [
        ("1\n2\n", FileChange::Unchanged, 0),
        ("1\n3\n", FileChange::New, 0),
        ("1\n", FileChange::New, 0),
        ("2\n1\n3\n", FileChange::New, 0),
        ("1\n2\n3\n", FileChange::Modified, 0),
    ] {
        write(text);
        let (file, found) = lister.compare(&listed, read).unwrap().unwrap();
        assert_eq!((found, file.version.bytes, lister.warnings.current().len()), (change, text.len() as u64, warnings));
    }
    std::fs::remove_file(directory.path().join("a")).unwrap();
    assert_eq!(lister.compare(&listed, read).unwrap(), None);
}

#[test]
fn a_file_waits_while_its_writer_may_rename_fill_or_restore_it() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    let [waiting, immediate] = ["1 h", "0 s"]
        .map(|period| lister(directory.path(), &[("source.monitor-interval", "1 s"), (kind::QUIET_PERIOD, period)]));
    write("overwritten", "1\n2\n");
    let read =
        VersionTracker::start(&waiting.files.open("overwritten").unwrap(), FileVersion::default(), true).unwrap();
    let preallocated = "1\n".to_owned() + &"\0".repeat(100);
    let files = [("a.csv", "1\n"), ("b.csv.PART", "1\n"), ("c.csv", preallocated.as_str()), ("overwritten", "1\n")];
    let candidates = files.map(|(name, text)| {
        write(name, text);
        let version = listed_version(waiting.files.open(name).unwrap().info());
        let file = ListedFile { path: name.to_owned(), version, identity: None };
        Candidate::new(file, (name == "overwritten").then_some(read.opened))
    });
    let examined = |lister: &Lister| {
        Vec::from_iter(lister.examine_all(candidates.to_vec()).unwrap().into_iter().map(|(file, _)| file.path))
    };
    assert_eq!(examined(&waiting), ["a.csv"]);
    assert_eq!(examined(&immediate), files.map(|(name, _)| name));
}

#[test]
fn an_extended_line_causes_a_warning_unless_it_was_withheld() {
    let directory = tempfile::tempdir().unwrap();
    let listed = ListedFile { path: "a".to_owned(), version: FileVersion::default(), identity: None };
    let write = |text: &str| std::fs::write(directory.path().join("a"), text).unwrap();
    for (is_growing, text, warnings) in
        [(true, "1\n2", 0), (true, "1\n23\n", 0), (false, "1\n2\n3\n", 0), (false, "1\n23\n", 1)]
    {
        let lister = lister(directory.path(), &[]);
        write("1\n2");
        let file = lister.files.open("a").unwrap();
        let read = VersionTracker::start(&file, listed.version, true).unwrap().finish(&file, is_growing);
        write(text);
        let (_, change) = lister.compare(&listed, read).unwrap().unwrap();
        assert_eq!((change, lister.warnings.current().len()), (FileChange::Modified, warnings), "{text}");
    }
}

#[test]
fn a_large_file_is_new_if_only_its_middle_differs() {
    let directory = tempfile::tempdir().unwrap();
    let lister = lister(directory.path(), &[]);
    let listed = ListedFile { path: "a".to_owned(), version: FileVersion::default(), identity: None };
    let end = "0\n".repeat(40_000);
    let write = |middle: &str| std::fs::write(directory.path().join("a"), format!("{end}{middle}\n{end}")).unwrap();
    write("1");
    let file = lister.files.open("a").unwrap();
    let tracker = VersionTracker::start(&file, listed.version, true).unwrap();
    // Earlier releases have stored this checksum, which covers only the ends.
    let partial = tracker.opened;
    let whole = tracker.finish(&file, false);
    for (middle, read, change, checksum, warnings) in [
        ("2", whole, FileChange::New, None, 0),
        ("1", whole, FileChange::Unchanged, whole.checksum, 0),
        ("1", partial, FileChange::Unchanged, whole.checksum, 1),
    ] {
        write(middle);
        let (file, found) = lister.compare(&listed, read).unwrap().unwrap();
        assert_eq!((found, file.version.checksum, lister.warnings.current().len()), (change, checksum, warnings));
    }
}

#[tokio::test]
async fn subtasks_share_a_listing_that_is_recent_enough() {
    let directory = tempfile::tempdir().unwrap();
    let [one, other] = [(); 2].map(|()| lister(directory.path(), &[("source.path.regex-pattern", "/.*[.]csv")]));
    let write = |name: &str| std::fs::write(directory.path().join(name), "1\n").unwrap();
    let before = Instant::now();
    ["a.csv", "a.txt"].into_iter().for_each(write);
    let first = one.list(FileKey::Path, KeyRange::FULL, before).await.unwrap();
    write("b.csv");
    let shared = other.list(FileKey::Path, KeyRange::FULL, before).await.unwrap();
    assert_eq!((shared.started_at, shared.files.len()), (first.started_at, 1));
    let hash = key_hash("b.csv", None);
    let own = other.list(FileKey::Path, KeyRange::new(hash, hash).unwrap(), first.started_at).await.unwrap();
    assert_eq!(own.files.iter().map(|file| file.path.as_str()).collect::<Vec<_>>(), ["b.csv"]);
}

#[tokio::test]
async fn a_table_format_is_rejected_when_it_appears_below_or_above_the_path() {
    for table in ["lake/in/t", "lake"] {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "1\n").unwrap();
        };
        write("lake/in/a");
        let lister = lister(&directory.path().join("lake/in"), &[]);
        let first = lister.list(FileKey::Path, KeyRange::FULL, Instant::now()).await.unwrap();
        write(&format!("{table}/_delta_log/0.json"));
        write("lake/in/t/b");
        for _ in 0..2 {
            let error = lister.list(FileKey::Path, KeyRange::FULL, first.started_at).await.unwrap_err();
            assert!(error.message.contains(&format!("/{table} is a table in Delta Lake format")), "{error}");
        }
    }
}

#[test]
fn a_fingerprint_is_final_once_a_record_can_be_read() {
    use fingerprint::Fingerprint::{Absent, Final, Provisional};
    let directory = tempfile::tempdir().unwrap();
    let lister = lister(directory.path(), &[("format", "json")]);
    for (key, text, first_record, complete) in [
        (FileKey::Line, &b"1,a\r\n2,b\n"[..], 1, 4),
        (FileKey::Line, b"{\"a\": {}} \n{}", 1, 9),
        (FileKey::TwoLines, b"n,s\r\n1,a\r\n2,b", 6, 9),
        (FileKey::Object, b"[\n{\n\"a\": 1\n},\n{}]", 1, 12),
        (FileKey::Delimited, b"\x02ab\x01c", 1, 3),
    ] {
        let of = |length: usize| {
            std::fs::write(directory.path().join("a"), &text[..length]).unwrap();
            fingerprint::of(&lister.files.open("a").unwrap(), key, &lister.connector).unwrap()
        };
        let whole = of(text.len());
        assert!(matches!(whole, Final(_)));
        assert!((0..first_record).all(|length| of(length) == Absent), "{key:?}");
        assert!((first_record..complete).all(|length| matches!(of(length), Provisional(_))), "{key:?}");
        assert!((complete..text.len()).all(|length| of(length) == whole), "{key:?}");
    }
}

#[test]
fn a_file_is_opened_under_its_new_path_and_never_confused_with_its_successor() {
    let directory = tempfile::tempdir().unwrap();
    let lister = lister(directory.path(), &[]);
    let at = |name: &str| directory.path().join(name);
    std::fs::write(at("log"), "1\n2\n").unwrap();
    let file = lister.files.open("log").unwrap();
    let identity = lister.identity_of(&file, FileKey::Line).unwrap();
    let version = VersionTracker::start(&file, FileVersion::default(), true).unwrap().opened;
    let listed = ListedFile { path: "log".to_owned(), version, identity: Some(identity) };
    let path = || lister.reopen(&listed, identity, true).map(|(path, _)| path).map_err(|error| error.code);
    std::fs::rename(at("log"), at("old")).unwrap();
    std::fs::write(at("log"), "1\n33\n").unwrap();
    assert_eq!(path(), Ok("old".to_owned()));
    std::fs::copy(at("old"), at("archived")).unwrap();
    std::fs::remove_file(at("old")).unwrap();
    assert_eq!(path(), Ok("archived".to_owned()));
    std::fs::remove_file(at("archived")).unwrap();
    std::fs::write(at("log"), "3\n").unwrap();
    assert_eq!(path(), Err(Code::NotFound));
}

#[test]
fn a_directory_that_is_renamed_just_after_a_listing_loses_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let lister = lister(directory.path(), &[]);
    let rename =
        |from: &str, to: &str| std::fs::rename(directory.path().join(from), directory.path().join(to)).unwrap();
    std::fs::create_dir(directory.path().join("new")).unwrap();
    std::fs::write(directory.path().join("new/a"), "1\n").unwrap();
    let start = Instant::now() - Duration::from_millis(1);
    lister.list_all(start).unwrap();

    rename("new", "loaded");
    let listing = lister.observe(start, |at, found| Ok(lister.own_files(FileKey::Line, KeyRange::FULL, at, found)));
    let listing = listing.unwrap();
    assert_eq!(Vec::from_iter(listing.files.iter().map(|file| file.path.as_str())), ["loaded/a"]);

    rename("loaded", "archived");
    let listed = &listing.files[0];
    let (path, _) = lister.reopen(listed, listed.identity.unwrap(), false).unwrap();
    assert_eq!(path, "archived/a");
}

#[test]
fn a_listing_notices_a_directory_that_is_renamed_before_it_is_entered() {
    let directory = tempfile::tempdir().unwrap();
    let lister = lister(directory.path(), &[]);
    std::fs::create_dir(directory.path().join("new")).unwrap();
    assert!(!lister.files.walk(u64::MAX, &|_| Descent::All).unwrap().has_lost_entries);
    let rename = |name: &str| {
        if name == "new" {
            std::fs::rename(directory.path().join("new"), directory.path().join("loaded")).unwrap();
        }
        Descent::All
    };
    assert!(lister.files.walk(u64::MAX, &rename).unwrap().has_lost_entries);
}

/// A monitored directory.
struct Logs {
    directory: tempfile::TempDir,
}

impl Logs {
    /// The modification time of the log when it is read, in seconds.
    const READ_AT: u64 = 1_000;

    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap() }
    }

    /// Returns a lister that knows nothing from earlier ones, as after a restart.
    fn lister(&self) -> Lister {
        let options =
            [("source.monitor-interval", "1 s"), (kind::QUIET_PERIOD, "1 h"), (kind::MOVES_BY_COPYING, "false")];
        lister(self.directory.path(), &options)
    }

    /// Writes a file, and sets its modification time if `seconds` are given.
    fn write(&self, name: &str, bytes: &[u8], seconds: Option<u64>) {
        let mut file = std::fs::File::create(self.directory.path().join(name)).unwrap();
        file.write_all(bytes).unwrap();
        if let Some(seconds) = seconds {
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        }
    }

    /// Writes and reads `a.log`.
    fn read(&self, contents: impl AsRef<[u8]>) -> ListedFile {
        self.write("a.log", contents.as_ref(), Some(Self::READ_AT));
        let lister = self.lister();
        let file = lister.files.open("a.log").unwrap();
        let version = VersionTracker::start(&file, FileVersion::default(), true).unwrap().finish(&file, false);
        ListedFile { path: "a.log".to_owned(), version, identity: lister.identity_of(&file, FileKey::Line) }
    }

    /// Returns the files that need not wait, if the job has read `log`.
    fn examine(&self, log: Option<&ListedFile>) -> Vec<(String, FileChange)> {
        Self::examine_with(&self.lister(), log)
    }

    fn examine_with(lister: &Lister, log: Option<&ListedFile>) -> Vec<(String, FileChange)> {
        let examined = lister.examine_all(Self::candidates(lister, log)).unwrap();
        examined.into_iter().map(|(file, change)| (file.path, change)).collect()
    }

    fn candidates(lister: &Lister, log: Option<&ListedFile>) -> Vec<Candidate> {
        let (started_at, found) = lister.list_all(Instant::now()).unwrap();
        let listed = lister.identify_all(FileKey::Line, started_at, &found).files.clone();
        let predecessor = log.map(|log| {
            let heir = listed.iter().find(|file| file.path == log.path).cloned();
            Predecessor {
                number: 7,
                path: log.path.clone(),
                version: log.version,
                can_resume: true,
                missing_since_ms: None,
                heir,
            }
        });
        let candidates = listed.into_iter().map(|file| match log.filter(|log| log.path == file.path) {
            Some(log) => Candidate::new(file, Some(log.version)),
            None => Candidate { file, read: None, predecessors: Vec::from_iter(predecessor.clone()) },
        });
        candidates.collect()
    }
}

/// Reads `a.log` with the text `read`, truncates it, writes `files`, and examines them. Returns those that need not wait.
fn rotate(read: &str, files: &[(&str, &[u8])]) -> Vec<(String, FileChange)> {
    let logs = Logs::new();
    let log = logs.read(read);
    for (name, bytes) in [("a.log", &b""[..])].iter().chain(files) {
        logs.write(name, bytes, None);
    }
    logs.examine(Some(&log))
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_successor_is_recognised_by_all_of_its_contents() {
    for (text, change) in [
        ("1\n2\n3\n", FileChange::Successor(7, Extent::Equal)),
        ("1\n2\n3\n4\n", FileChange::Successor(7, Extent::Longer)),
        ("1\n9\n", FileChange::New),
        ("1\n9\n3\n", FileChange::New),
        ("1\n2\n9\n4\n", FileChange::New),
    ] {
        for bytes in [text.as_bytes(), &gzip(text)] {
            assert_eq!(rotate("1\n2\n3\n", &[("b", bytes)]), [("b".to_owned(), change)], "{text}");
        }
    }
}

#[test]
fn a_copy_waits_for_the_loss_of_its_original_and_another_file_does_not() {
    let read = "1\n2\n3\n";
    let change = |path: &str, change| (path.to_owned(), change);
    let compressed = gzip(read);
    let incomplete = &compressed[..compressed.len() - 10];
    let files = [("a.log", read.as_bytes()), ("b", b"1\n2\n"), ("c", &compressed), ("d", b"1\n9\n"), ("e", incomplete)];
    assert_eq!(rotate(read, &files), [change("a.log", FileChange::Unchanged), change("d", FileChange::New)]);
    assert_eq!(rotate(read, &[("e", incomplete)]), []);
    // The new log has the same first line, and has already outgrown the old one.
    let rotated = rotate(read, &[("a.log", b"1\n4\n5\n6\n"), ("b", read.as_bytes())]);
    assert_eq!(rotated, [change("a.log", FileChange::New), change("b", FileChange::Successor(7, Extent::Equal))]);
}

#[test]
fn equal_contents_continue_a_lost_file_only_with_signs_of_a_copy() {
    const EARLIER: Option<u64> = Some(Logs::READ_AT - 1);
    const KEPT: Option<u64> = Some(Logs::READ_AT);
    let [equal, longer, shorter] =
        [Extent::Equal, Extent::Longer, Extent::Shorter].map(|extent| FileChange::Successor(7, extent));
    let new = FileChange::New;
    // The results are for a deleted and for a truncated log.
    for (bytes, seconds, expected) in [
        (&b"1\n2\n3\n"[..], None, [new, equal]),
        (b"1\n2\n3\n", KEPT, [equal, equal]),
        (&gzip("1\n2\n3\n"), None, [equal, equal]),
        (b"1\n2\n3\n4\n", None, [new, longer]),
        (b"1\n2\n3\n4\n", Some(Logs::READ_AT + 1), [longer, longer]),
        (b"1\n2\n", None, [new, new]),
        (b"1\n2\n", EARLIER, [new, shorter]),
        (&gzip("1\n2\n"), None, [new, shorter]),
        (&gzip("1\n2\n"), EARLIER, [shorter, shorter]),
        (b"1\n9\n", EARLIER, [new, new]),
        (b"1\n", EARLIER, [new, new]),
    ] {
        let logs = Logs::new();
        let log = logs.read("1\n2\n3\n");
        std::fs::remove_file(logs.directory.path().join("a.log")).unwrap();
        logs.write("b", bytes, seconds);
        let after_deletion = logs.examine(Some(&log));
        logs.write("a.log", b"", None);
        let expected = expected.map(|change| [("b".to_owned(), change)]);
        assert_eq!([after_deletion, logs.examine(Some(&log))], expected, "{bytes:?} modified at {seconds:?}");
    }
}

#[test]
fn a_decompressed_file_continues_the_compressed_one() {
    let equal = FileChange::Successor(7, Extent::Equal);
    let recompressed = zstd::encode_all(&b"1\n2\n3\n"[..], 1).unwrap();
    for (bytes, seconds, change) in [
        (&b"1\n2\n3\n"[..], Some(Logs::READ_AT), equal),
        (b"1\n2\n3\n", None, equal),
        (b"1\n2\n4\n", Some(Logs::READ_AT), FileChange::New),
        (b"1\n2\n", Some(Logs::READ_AT), FileChange::New),
        (&recompressed, Some(Logs::READ_AT), equal),
        (&recompressed, None, FileChange::New),
    ] {
        let logs = Logs::new();
        let log = logs.read(gzip("1\n2\n3\n"));
        std::fs::remove_file(logs.directory.path().join("a.log")).unwrap();
        logs.write("b", bytes, seconds);
        assert_eq!(logs.examine(Some(&log)), [("b".to_owned(), change)], "{bytes:?} modified at {seconds:?}");
    }
}

#[test]
fn a_file_that_may_be_a_move_or_an_upload_is_not_read_unless_the_table_decides() {
    let before_upload = Some(Logs::READ_AT as i64 * 1000);
    // The result is the number of warnings, or `None` for an error.
    for (name, text, seconds, missing_since_ms, expected) in [
        ("b", "1\n2\n", None, None, None),
        ("b", "1\n2\n3\n", None, None, None),
        ("b", "1\n2\n", None, Some(i64::MAX), None),
        ("b", "1\n2\n", None, before_upload, Some(0)),
        ("b", "1\n2\n", Some(Logs::READ_AT), None, Some(0)),
        ("b", "1\n3\n", None, None, Some(0)),
        ("a2.log", "1\n2\n", None, None, Some(1)),
    ] {
        let logs = Logs::new();
        let log = logs.read("1\n2\n");
        std::fs::remove_file(logs.directory.path().join("a.log")).unwrap();
        logs.write(name, text.as_bytes(), seconds);
        let lister = lister(logs.directory.path(), &[("source.monitor-interval", "1 s")]);
        let mut candidates = Logs::candidates(&lister, Some(&log));
        candidates[0].predecessors[0].missing_since_ms = missing_since_ms;
        let warnings = match lister.examine_all(candidates) {
            Ok(_) => Some(lister.warnings.current().len()),
            Err(error) => {
                assert!(error.hint.unwrap().contains(kind::MOVES_BY_COPYING));
                None
            }
        };
        assert_eq!(warnings, expected, "{name}: {text:?}, missing since {missing_since_ms:?}");
    }
}

#[test]
fn a_table_can_declare_that_files_are_moved_by_copying() {
    let [equal, longer] = [Extent::Equal, Extent::Longer].map(|extent| FileChange::Successor(7, extent));
    let new = FileChange::New;
    for (text, change) in [("1\n2\n3\n", equal), ("1\n2\n3\n4\n", longer), ("1\n2\n", new), ("1\n2\n4\n", new)] {
        let logs = Logs::new();
        let log = logs.read("1\n2\n3\n");
        logs.write("b", text.as_bytes(), None);
        std::fs::remove_file(logs.directory.path().join("a.log")).unwrap();
        let lister =
            lister(logs.directory.path(), &[("source.monitor-interval", "1 s"), (kind::MOVES_BY_COPYING, "true")]);
        assert_eq!(Logs::examine_with(&lister, Some(&log)), [("b".to_owned(), change)], "{text}");
        assert_eq!(lister.warnings.current().len(), 0);
    }
}

#[test]
fn a_copy_with_an_old_time_waits_whether_or_not_its_original_has_been_read() {
    for copy in ["1\n2\n3\n", "1\n2\n"] {
        let logs = Logs::new();
        let log = logs.read("1\n2\n3\n");
        logs.write("a.log.1", copy.as_bytes(), Some(Logs::READ_AT));
        assert_eq!(logs.examine(None), [("a.log".to_owned(), FileChange::New)]);
        assert_eq!(logs.examine(Some(&log)), [("a.log".to_owned(), FileChange::Unchanged)]);
    }
}

#[test]
fn a_partly_read_log_is_resumed_in_a_copy_that_lacks_its_last_line() {
    let text = String::from_iter((0..30_000).map(|line| format!("{line}\n")));
    let logs = Logs::new();
    let log = logs.read(text.clone() + "last\n");
    logs.write("a.log", b"", None);
    for (copy, expected) in [(text.replace("\n15000\n", "\nother\n"), None), (text, Some("b"))] {
        logs.write("b", copy.as_bytes(), Some(Logs::READ_AT));
        let found = logs.lister().reopen(&log, log.identity.unwrap(), true).ok().map(|(path, _)| path);
        assert_eq!(found.as_deref(), expected);
    }
}

#[tokio::test]
async fn a_listing_names_the_files_that_are_being_written_and_have_no_fingerprint() {
    let logs = Logs::new();
    logs.write("abandoned", b"", Some(Logs::READ_AT));
    logs.write("begun", b"PAR1 rows", None);
    logs.write("complete", b"PAR1 rows PAR1", None);
    logs.write("empty", b"", None);
    let listing = logs.lister().list(FileKey::ParquetFooter, KeyRange::FULL, Instant::now()).await.unwrap();
    assert_eq!(Vec::from_iter(listing.incomplete.iter()), ["begun", "empty"]);
}
