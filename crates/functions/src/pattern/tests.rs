//! Tests that patterns format and parse as `java.time` and `SimpleDateFormat` do with the locale en_US.

use super::*;

fn written(pattern: &str, date: (i64, u32, u32)) -> String {
    let mut out = String::new();
    Pattern::compile(pattern).unwrap().format(Local::from_parts(date, (13, 5, 9), 0).unwrap(), 0, &mut out);
    out
}

fn offset(pattern: &str, seconds: i64) -> String {
    let mut out = String::new();
    let pattern = Pattern::compile(pattern).unwrap();
    assert!(pattern.shows_offset());
    pattern.format(Local { seconds, nanos: 0 }, seconds, &mut out);
    out
}

fn shown((local, offset): (Local, Option<i64>)) -> String {
    let mut out = String::new();
    local.write(0, &mut out);
    match offset {
        Some(offset) => format!("{out} {offset:+}"),
        None => out,
    }
}

fn read(pattern: &str, text: &str) -> Option<String> {
    Pattern::to_read(pattern).unwrap().parse(text).map(shown)
}

fn read_start(pattern: &str, text: &str) -> Option<String> {
    Pattern::to_read(pattern).unwrap().parse_start(text).map(shown)
}

#[test]
fn eras_quarters_weekdays_and_names_are_written() {
    let monday = (2020, 3, 2);
    assert_eq!(written("G GGGG GGGGG", monday), "AD Anno Domini A");
    assert_eq!(written("Q QQ QQQ qqqq", monday), "1 01 Q1 1st quarter");
    assert_eq!(written("E EEEE EEEEE e ee ccc", monday), "Mon Monday M 2 02 Mon");
    assert_eq!(written("M MM MMM MMMM MMMMM", monday), "3 03 Mar March M");
    assert_eq!(written("yyyy[-MM[-dd]] h 'o''clock'", monday), "2020-03-02 1 o'clock");
}

#[test]
fn offsets_from_utc_are_written() {
    let letters = &format!("HH:mm Z X XX {}", "X".repeat(3));
    assert_eq!(offset(letters, 8 * 3600), "08:00 +0800 +08 +0800 +08:00");
    assert_eq!(offset(letters, 0), "00:00 +0000 Z Z Z");
    assert_eq!(offset(letters, 19_800), "05:30 +0530 +05 +0530 +05:30");
    assert_eq!(offset(letters, -5 * 3600), "19:00 -0500 -05 -0500 -05:00");
    assert_eq!(offset("x xx xxx", 0), "+00 +0000 +00:00");
    assert_eq!(offset("[x]", 19_800), "+0530");
    assert!(!Pattern::compile("yyyy 'Z'").unwrap().shows_offset());
}

#[test]
fn a_week_begins_on_sunday_and_belongs_to_the_year_of_its_saturday() {
    assert_eq!(written("YYYY-ww W", (2020, 3, 2)), "2020-10 1");
    assert_eq!(written("YYYY-ww W", (2024, 12, 28)), "2024-52 4");
    assert_eq!(written("YYYY-ww W", (2024, 12, 29)), "2025-01 5");
    assert_eq!(written("YYYY-ww W", (2025, 1, 5)), "2025-02 2");
    assert_eq!(written("W F", (2024, 2, 29)), "5 1");
    assert_eq!(written("W F", (1999, 12, 31)), "5 3");
}

#[test]
fn brackets_mark_optional_sections() {
    let pattern = "yyyy-MM-dd[ HH:mm[:ss]]";
    assert_eq!(read(pattern, "2020-03-02").as_deref(), Some("2020-03-02 00:00:00"));
    assert_eq!(read(pattern, "2020-03-02 13:05").as_deref(), Some("2020-03-02 13:05:00"));
    assert_eq!(read(pattern, "2020-03-02 13:05:09").as_deref(), Some("2020-03-02 13:05:09"));
    assert_eq!(read(pattern, "2020-03-02 13"), None);
    assert_eq!(read("[MM][M]/d", "3/2").as_deref(), Some("1970-03-02 00:00:00"));
}

#[test]
fn whole_string_parsing_is_strict() {
    assert_eq!(read("yyyyMMddHHmmss", "20200302130509").as_deref(), Some("2020-03-02 13:05:09"));
    assert_eq!(read("dMMMyyyy", "12Mar2020").as_deref(), Some("2020-03-12 00:00:00"));
    assert_eq!(read("yyyy-MM-dd", "2020-3-2"), None);
    assert_eq!(read("yyyy-MM-dd", "2020-03-02 13:05"), None);
    assert_eq!(read("yy-MM-dd HH:mmX", "99-03-02 13:05+02:00").as_deref(), Some("2099-03-02 13:05:00 +7200"));
}

#[test]
fn a_day_that_its_month_lacks_is_the_last_one() {
    assert_eq!(read("yyyy-MM-dd", "2020-02-30").as_deref(), Some("2020-02-29 00:00:00"));
    assert_eq!(read("yyyy-MM-dd HH:mm", "2021-04-31 24:00").as_deref(), Some("2021-05-01 00:00:00"));
    assert_eq!(read("yyyy-MM-dd", "2020-02-32"), None);
    assert_eq!(read("yyyy-MM-dd HH:mm", "2020-01-01 24:01"), None);
    assert_eq!(read_start("yyyy-MM-dd", "2020-02-30"), None);
}

#[test]
fn the_start_of_a_text_is_read_leniently() {
    assert_eq!(read_start("yyyy-MM-dd", "2020-3-2 and more").as_deref(), Some("2020-03-02 00:00:00"));
    assert_eq!(read_start("yyyyMMdd", " 20200302T13").as_deref(), Some("2020-03-02 00:00:00"));
    assert_eq!(read_start("dd MMM yy", "2 march 99").as_deref(), Some("1999-03-02 00:00:00"));
    let logged = read_start("[dd/MMM/yyyy:HH:mm:ss Z]", "[02/Mar/2020:13:05:09 -0130] GET /");
    assert_eq!(logged.as_deref(), Some("2020-03-02 13:05:09 -5400"));
    assert_eq!(read_start("yyyy-MM-dd", "x"), None);
}

#[test]
fn hours_of_half_a_day_are_no_more_than_twelve() {
    assert_eq!(read("hh:mm a", "12:05 AM").as_deref(), Some("1970-01-01 00:05:00"));
    assert_eq!(read("hh:mm a", "12:05 PM").as_deref(), Some("1970-01-01 12:05:00"));
    assert_eq!(read("hh:mm", "13:05"), None);
    assert_eq!(read_start("hh:mm", "13:05").as_deref(), Some("1970-01-01 13:05:00"));
    assert_eq!(read("kk:mm", "24:05").as_deref(), Some("1970-01-01 00:05:00"));
}

#[test]
fn patterns_unsupported_for_parsing_are_rejected() {
    let refusal = |pattern: &str| Pattern::to_read(pattern).unwrap_err().strip_backtrace();
    let wrong = |what: &str| format!("Execution error: the pattern {what}");
    assert_eq!(refusal("YYYY-MM"), wrong("'YYYY-MM' has the letter Y, which is not supported for parsing"));
    assert_eq!(refusal("yyyy[ e]"), wrong("'yyyy[ e]' has the letter e, which is not supported for parsing"));
    assert_eq!(refusal("yyyy-jj"), wrong("'yyyy-jj' has the unknown letter j"));
    assert_eq!(refusal("yyyy'T"), wrong("'yyyy'T' has an unterminated quote"));
    assert_eq!(refusal("yyyy["), wrong("'yyyy[' has a [ without a ]"));
    assert_eq!(refusal("yyyy]"), wrong("'yyyy]' has a ] without a ["));
    assert!(refusal(&"[".repeat(100_000)).ends_with("has more than 8 nested brackets"));
}
