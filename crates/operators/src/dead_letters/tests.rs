//! Tests of the limit on the error rate, and of the counts.

use super::*;

fn handler(percent_max: u64, has_sink: bool) -> ErrorHandler {
    ErrorHandler {
        origin: Origin { job: "job".to_owned(), operator: "Calc".to_owned(), table: "t".to_owned() },
        percent_max,
        outcome: if has_sink { Outcome::Written } else { Outcome::Counted },
        warnings: SourceWarnings::default(),
        window: Default::default(),
        letters: Vec::new(),
    }
}

fn letters(count: usize) -> Vec<DeadLetter> {
    vec![DeadLetter::of_record(Error::new(Code::MalformedRecord, "bad"), b"{", "line 1".to_owned()); count]
}

#[test]
fn the_limit_applies_to_recent_rows_and_ignores_a_few_bad_ones() {
    let mut limited = handler(10, true);
    limited.record(0, letters(100)).unwrap();
    limited.record(900, Vec::new()).unwrap();
    limited.record(7_200, letters(800)).unwrap();
    limited.record(1_000_000, Vec::new()).unwrap();
    let error = limited.record(0, letters(101)).unwrap_err();
    assert_eq!(error.code, Code::MalformedRecord);
    assert_eq!(error.message, "more than 10% of the rows of table t have failed");
    assert!(handler(0, true).record(1_000_000, letters(1)).is_err());
    handler(100, true).record(0, letters(5_000)).unwrap();
}

#[test]
fn a_dead_letter_fits_into_any_table() {
    use arrow::array::AsArray;

    let mut logging = handler(50, true);
    let letter = DeadLetter::of_record(Error::invalid("a\0b"), &vec![0; 7_000_000], "line 1".to_owned());
    logging.record(0, vec![letter]).unwrap();
    let rows = logging.take_letters().unwrap().unwrap().rows;
    assert_eq!(
        rows["error_message"].as_string::<i32>().value(0),
        "a\u{fffd}b (only 262144 of its 7000000 bytes are kept)"
    );
    assert_eq!(rows["source_text"].as_string::<i32>().value(0), "\u{fffd}".repeat(32 << 10));
    assert_eq!(rows["source_bytes"].as_binary::<i32>().value(0).len(), 256 << 10);
}

#[test]
fn a_failed_row_is_either_a_dead_letter_or_skipped_with_a_warning() {
    let mut logging = handler(50, true);
    logging.record(1, letters(2)).unwrap();
    assert_eq!(logging.take_letters().unwrap().unwrap().len(), 2);
    assert!(logging.take_letters().unwrap().is_none());
    assert_eq!(logging.warnings.bad_rows(), BadRows { dead_letters: 2, ..BadRows::default() });

    let mut skipping = handler(50, false);
    skipping.record(1, letters(2)).unwrap();
    assert!(skipping.take_letters().unwrap().is_none());
    assert_eq!(skipping.warnings.bad_rows(), BadRows { skipped: 2, ..BadRows::default() });
    assert_eq!(skipping.warnings.current()[0].message, "table t: malformed records were skipped");
}
