//! Tests of the state TTL across operators.

use crate::harness::{Row, Subject, TTL, take};

#[tokio::test]
async fn an_unchanged_group_is_emitted_only_to_refresh_the_ttl_of_a_later_operator() {
    let maxima = "SELECT k, s, MAX(v) AS m FROM a GROUP BY k, s";
    let sums = format!("SELECT k, SUM(m) AS total FROM ({maxima}) GROUP BY k");
    let refresh = ["UpdateBefore 1|1|7|", "UpdateAfter 1|1|7|"];
    for (settings, query, expected) in [(TTL, sums.as_str(), &refresh[..]), ("", &sums, &[]), (TTL, maxima, &[])] {
        let subject = Subject::new(settings, query);
        let mut operator = subject.plain();
        let step = subject.insert(0, &[Row { key: 1, time_ms: 0, number: 7, string: String::new() }]);
        assert_eq!(take(operator.as_mut(), &step).await, ["Insert 1|1|7|"]);
        let mut emitted = take(operator.as_mut(), &step).await;
        emitted.sort_by(|one, other| other.cmp(one));
        assert_eq!(emitted, expected, "{settings} {query}");
    }
}
