//! The queries, in DataFusion's dialect, that compute the expected result of each Nexmark query.

use super::BASE_TIME_MS;

/// A query of the suite.
#[derive(Debug)]
pub struct Query {
    /// The name of the query and of its sink table.
    pub name: &'static str,
    /// Its statements, with variables.
    pub sql: &'static str,
    /// The key columns, if the result is updating.
    pub key: &'static [&'static str],
    /// The event times, chosen to exercise the query.
    pub times: Times,
    /// The expected result.
    pub expected: Expected,
}

/// The rate and start time of the events.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Events per second. At most 1,000, so that timestamps are unique.
    pub rate: u64,
    /// The time of the first event, in ms since the epoch.
    pub from_ms: u64,
}

/// The expected result of a query.
#[derive(Debug)]
pub enum Expected {
    /// The rows of this query.
    Rows(&'static str),
    /// A result in which SQL allows any of several tied rows. The `fixed` columns must equal the result of `rows`, and
    /// the `chosen` columns must form a row of `from`.
    Ties {
        /// The columns that do not depend on how ties are broken.
        fixed: &'static [&'static str],
        /// The query that gives the expected values of the `fixed` columns.
        rows: &'static str,
        /// Names of columns that make up a row of the input.
        chosen: &'static [&'static str],
        /// The query that gives all candidate rows.
        from: &'static str,
    },
    /// The rows of this query, written to partitioned files.
    Files(&'static str),
    /// Every bid is counted once, in the processing-time window in which it arrived.
    ArrivalWindows,
}

use Expected::{ArrivalWindows, Files, Rows, Ties};

/// 20,000 events take 100 seconds around midnight.
const MIDNIGHT: Times = Times { rate: 200, from_ms: BASE_TIME_MS - 40_000 };
/// 20,000 events take five and a half hours, two of them before midnight.
const TWO_DAYS: Times = Times { rate: 1, from_ms: BASE_TIME_MS - 2 * 3_600_000 };
/// Like `TWO_DAYS`, but starting at 05:30.
const MORNING: Times = Times { rate: 1, from_ms: BASE_TIME_MS + 11 * 1_800_000 };

macro_rules! query {
    ($name:literal, $times:expr, $key:expr, $expected:expr) => {
        Query {
            name: $name,
            sql: include_str!(concat!("../../../benches/nexmark/", $name, ".sql")),
            key: &$key,
            times: $times,
            expected: $expected,
        }
    };
}

/// Joins auctions with the bids that were placed while they were open.
macro_rules! valid_bids {
    () => {
        r#"auction a JOIN bid b ON b.auction = a.id AND b."dateTime" BETWEEN a."dateTime" AND a.expires"#
    };
}

/// Counts of bids, bidders and auctions, by price.
macro_rules! statistics {
    () => {
        "COUNT(*), COUNT(*) FILTER (WHERE price < 10000),
         COUNT(*) FILTER (WHERE price BETWEEN 10000 AND 999999), COUNT(*) FILTER (WHERE price > 999999),
         COUNT(DISTINCT bidder), COUNT(DISTINCT CASE WHEN price < 10000 THEN bidder END),
         COUNT(DISTINCT CASE WHEN price BETWEEN 10000 AND 999999 THEN bidder END),
         COUNT(DISTINCT CASE WHEN price > 999999 THEN bidder END),
         COUNT(DISTINCT auction), COUNT(DISTINCT CASE WHEN price < 10000 THEN auction END),
         COUNT(DISTINCT CASE WHEN price BETWEEN 10000 AND 999999 THEN auction END),
         COUNT(DISTINCT CASE WHEN price > 999999 THEN auction END)"
    };
}

/// The whole suite.
pub const QUERIES: [Query; 24] = [
    query!("q0", MIDNIGHT, [], Rows(r#"SELECT auction, bidder, price, "dateTime", extra FROM bid"#)),
    query!(
        "q1",
        MIDNIGHT,
        [],
        Rows(
            r#"SELECT auction, bidder, CAST(price AS DECIMAL(19, 0)) * CAST('0.908' AS DECIMAL(3, 3)), "dateTime", extra
               FROM bid"#
        )
    ),
    query!("q2", MIDNIGHT, [], Rows("SELECT auction, price FROM bid WHERE auction % 123 = 0")),
    query!(
        "q3",
        MIDNIGHT,
        [],
        Rows(
            "SELECT p.name, p.city, p.state, a.id FROM person p JOIN auction a ON a.seller = p.id
             WHERE a.category = 10 AND p.state IN ('CA', 'ID', 'OR')"
        )
    ),
    query!(
        "q4",
        MIDNIGHT,
        ["category"],
        Rows(concat!(
            "SELECT category, SUM(highest) / COUNT(*)
             FROM (SELECT a.id, a.category, MAX(b.price) AS highest FROM ",
            valid_bids!(),
            " GROUP BY a.id, a.category) GROUP BY category"
        ))
    ),
    query!(
        "q5",
        MIDNIGHT,
        [],
        Rows(
            "WITH hops AS (
                 SELECT auction, ms / 2000 - back AS hop
                 FROM bid CROSS JOIN (VALUES (0), (1), (2), (3), (4)) AS windows(back)
             ), counts AS (
                 SELECT auction, hop, COUNT(*) AS bids FROM hops GROUP BY auction, hop
             )
             SELECT auction, bids
             FROM (SELECT *, RANK() OVER (PARTITION BY hop ORDER BY bids DESC) AS place FROM counts)
             WHERE place = 1"
        )
    ),
    query!(
        "q6",
        MIDNIGHT,
        [],
        Rows(concat!(
            r#"WITH sold AS (
                   SELECT *
                   FROM (SELECT a.seller, b.price, b.ms,
                             ROW_NUMBER() OVER (PARTITION BY a.id ORDER BY b.price DESC) AS place FROM "#,
            valid_bids!(),
            ") WHERE place = 1
               )
               SELECT seller, SUM(price) OVER last / COUNT(*) OVER last FROM sold
               WINDOW last AS (PARTITION BY seller ORDER BY ms ROWS BETWEEN 10 PRECEDING AND CURRENT ROW)"
        ))
    ),
    query!(
        "q7",
        MIDNIGHT,
        [],
        Rows(
            r#"SELECT b.auction, b.bidder, b.price, b."dateTime", b.extra
               FROM bid b JOIN (SELECT ms / 10000 AS number, MAX(price) AS highest FROM bid GROUP BY ms / 10000) w
               ON b.price = w.highest AND b.ms >= 10000 * w.number AND b.ms <= 10000 * (w.number + 1)"#
        )
    ),
    query!(
        "q8",
        MIDNIGHT,
        [],
        Rows(
            "SELECT id, name, to_timestamp_millis(ms / 10000 * 10000) FROM person p
             WHERE EXISTS (SELECT 1 FROM auction a WHERE a.seller = p.id AND a.ms / 10000 = p.ms / 10000)"
        )
    ),
    query!(
        "q9",
        MIDNIGHT,
        ["id"],
        Rows(concat!(
            r#"SELECT id, "itemName", description, "initialBid", reserve, started, expires, seller, category, extra,
                   auction, bidder, price, bid_time, bid_extra
               FROM (SELECT a.id, a."itemName", a.description, a."initialBid", a.reserve, a."dateTime" AS started,
                         a.expires, a.seller, a.category, a.extra, b.auction, b.bidder, b.price,
                         b."dateTime" AS bid_time, b.extra AS bid_extra,
                         ROW_NUMBER() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.ms) AS place FROM "#,
            valid_bids!(),
            ") WHERE place = 1"
        ))
    ),
    query!(
        "q10",
        MIDNIGHT,
        [],
        Files(
            r#"SELECT auction, bidder, price, "dateTime", extra, to_char("dateTime", '%Y-%m-%d'),
                   to_char("dateTime", '%H:%M') FROM bid"#
        )
    ),
    query!(
        "q11",
        MIDNIGHT,
        [],
        Rows(
            "WITH begun AS (
                 SELECT bidder, ms, CASE WHEN ms - LAG(ms) OVER (PARTITION BY bidder ORDER BY ms) <= 10000 THEN 0 ELSE 1 END
                     AS first FROM bid
             ), numbered AS (
                 SELECT bidder, ms, SUM(first) OVER (PARTITION BY bidder ORDER BY ms) AS session FROM begun
             )
             SELECT bidder, COUNT(*), to_timestamp_millis(MIN(ms)), to_timestamp_millis(MAX(ms) + 10000)
             FROM numbered GROUP BY bidder, session"
        )
    ),
    query!("q12", MIDNIGHT, [], ArrivalWindows),
    query!(
        "q13",
        MIDNIGHT,
        [],
        Rows(
            r#"SELECT auction, bidder, price, "dateTime", concat('side ', CAST(auction % 10000 AS VARCHAR))
               FROM bid WHERE auction % 10000 % 7 <> 0"#
        )
    ),
    query!(
        "q14",
        MORNING,
        [],
        Rows(
            r#"SELECT auction, bidder, CAST(price AS DECIMAL(19, 0)) * CAST('0.908' AS DECIMAL(3, 3)),
                   CASE WHEN hour IN (7, 19) THEN 'between' WHEN hour BETWEEN 8 AND 18 THEN 'day' ELSE 'night' END,
                   "dateTime", extra, length(extra) - length(replace(extra, 'c', ''))
               FROM (SELECT *, ms / 3600000 % 24 AS hour FROM bid)
               WHERE price * 908 > 1000000000 AND price * 908 < 50000000000"#
        )
    ),
    query!(
        "q15",
        TWO_DAYS,
        ["day"],
        Rows(concat!(
            r#"SELECT to_char("dateTime", '%Y-%m-%d'), "#,
            statistics!(),
            r#" FROM bid GROUP BY to_char("dateTime", '%Y-%m-%d')"#
        ))
    ),
    query!(
        "q16",
        TWO_DAYS,
        ["channel", "day"],
        Rows(concat!(
            r#"SELECT channel, to_char("dateTime", '%Y-%m-%d'), MAX(to_char("dateTime", '%H:%M')), "#,
            statistics!(),
            r#" FROM bid GROUP BY channel, to_char("dateTime", '%Y-%m-%d')"#
        ))
    ),
    query!(
        "q17",
        TWO_DAYS,
        ["auction", "day"],
        Rows(
            r#"SELECT auction, to_char("dateTime", '%Y-%m-%d'), COUNT(*), COUNT(*) FILTER (WHERE price < 10000),
                   COUNT(*) FILTER (WHERE price BETWEEN 10000 AND 999999), COUNT(*) FILTER (WHERE price > 999999),
                   MIN(price), MAX(price), SUM(price) / COUNT(*), SUM(price)
               FROM bid GROUP BY auction, to_char("dateTime", '%Y-%m-%d')"#
        )
    ),
    query!(
        "q18",
        MIDNIGHT,
        ["bidder", "auction"],
        Rows(
            r#"SELECT auction, bidder, price, channel, url, "dateTime", extra FROM bid b
               JOIN (SELECT auction AS of_auction, bidder AS of_bidder, MAX(ms) AS last FROM bid GROUP BY auction, bidder)
               ON auction = of_auction AND bidder = of_bidder AND ms = last"#
        )
    ),
    query!(
        "q19",
        MIDNIGHT,
        ["auction", "place"],
        Ties {
            fixed: &["auction", "price", "place"],
            rows: "SELECT * FROM (SELECT auction, price, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS place
                   FROM bid) WHERE place <= 10",
            chosen: &["auction", "bidder", "price", "channel", "url", "dateTime", "extra"],
            from: r#"SELECT auction, bidder, price, channel, url, "dateTime", extra FROM bid"#,
        }
    ),
    query!(
        "q20",
        MIDNIGHT,
        [],
        Rows(
            r#"SELECT b.auction, b.bidder, b.price, b.channel, b.url, b."dateTime", b.extra, a."itemName", a.description,
                   a."initialBid", a.reserve, a."dateTime", a.expires, a.seller, a.category, a.extra
               FROM auction a JOIN bid b ON a.id = b.auction AND a.category = 10"#
        )
    ),
    query!(
        "q21",
        MIDNIGHT,
        [],
        Rows(
            "SELECT auction, bidder, price, channel,
                 CASE channel WHEN 'Apple' THEN '0' WHEN 'Google' THEN '1' WHEN 'Facebook' THEN '2' WHEN 'Baidu' THEN '3'
                     ELSE split_part(url, '&channel_id=', 2) END
             FROM bid WHERE url LIKE '%&channel_id=%' OR channel IN ('Apple', 'Google', 'Facebook', 'Baidu')"
        )
    ),
    query!(
        "q22",
        MIDNIGHT,
        [],
        Rows(
            "SELECT auction, bidder, price, channel, split_part(url, '/', 4), split_part(url, '/', 5),
                 split_part(url, '/', 6) FROM bid"
        )
    ),
    query!(
        "q23",
        MIDNIGHT,
        [],
        Rows(
            r#"SELECT b.bidder, b.price, b.channel, b.url, b.extra, p.id, p.name, p."emailAddress", p."creditCard", p.city,
                   p.state, p.extra, a."itemName", a.description, a."initialBid", a.reserve, a."dateTime", a.expires,
                   a.seller, a.category, a.extra
               FROM person p JOIN auction a ON a.seller = p.id JOIN bid b ON b.bidder = p.id"#
        )
    ),
];
