//! The reference entries of the aggregate functions and the functions that need `OVER`.

use super::{Category, function};

const INPUT: &str = "(VALUES (1, 'a'), (4, 'a'), (7, 'b')) AS t (n, s)";

pub(super) const AGGREGATES: Category = Category {
    title: "Aggregate functions",
    input: Some(INPUT),
    functions: &[
        function("ARRAY_AGG(x [ORDER BY …]) → ARRAY", "Collects the values into an array, including NULLs.")
            .example("ARRAY_AGG(n)", "[1, 4, 7]"),
        function("AVG(x)", "Returns the average. The average of integers is an integer, rounded toward zero.")
            .example("AVG(n)", "4"),
        function("COLLECT(x) → MULTISET", "Returns each value with its number of occurrences.")
            .example("COLLECT(s)", "{a=2, b=1}"),
        function("COUNT(* | [DISTINCT] x) → BIGINT", "Counts the rows, or the values that are not NULL.")
            .example("COUNT(DISTINCT s)", "2"),
        function("FIRST_VALUE(x)", "Returns the first value that is not NULL.")
            .aliases(&["ANY_VALUE"])
            .example("FIRST_VALUE(n)", "1"),
        function("GROUP_ID()", "Numbers the duplicates of a grouping set, starting at 0.")
            .see("aggregation.md#grouping-sets-rollup-and-cube"),
        function("GROUPING(key, …)", "Returns a bit mask of the arguments that are not in the row's grouping set.")
            .aliases(&["GROUPING_ID"])
            .see("aggregation.md#grouping-sets-rollup-and-cube"),
        function("JSON_ARRAYAGG(x [{NULL | ABSENT} ON NULL]) → STRING", "Collects the values into a JSON array.")
            .example("JSON_ARRAYAGG(n)", "[1,4,7]"),
        function(
            "JSON_OBJECTAGG(key VALUE x [{NULL | ABSENT} ON NULL]) → STRING",
            "Collects keys and values into a JSON object.",
        )
        .example("JSON_OBJECTAGG(CAST(n AS STRING) VALUE s)", r#"{"1":"a","4":"a","7":"b"}"#),
        function("LAST_VALUE(x)", "Returns the last value that is not NULL.").example("LAST_VALUE(n)", "7"),
        function(
            "LISTAGG(s [, separator]) → STRING",
            "Concatenates the strings with a literal separator, by default a comma.",
        )
        .aliases(&["STRING_AGG"])
        .example("LISTAGG(s, '-')", "a-a-b"),
        function("MAX(x)", "Returns the largest value.").example("MAX(n)", "7"),
        function("MIN(x)", "Returns the smallest value.").example("MIN(n)", "1"),
        function(
            "PERCENTILE(x, fraction [, frequency])",
            "Returns the interpolated percentile as a DOUBLE, or an array of percentiles for an array of fractions.",
        )
        .example("PERCENTILE(n, 0.25)", "2.5"),
        function("STDDEV_POP(x)", "Returns the population standard deviation, with the type of `AVG(x)`.")
            .example("STDDEV_POP(n)", "2"),
        function("STDDEV_SAMP(x)", "Returns the sample standard deviation, with the type of `AVG(x)`.")
            .aliases(&["STDDEV"])
            .example("STDDEV_SAMP(n)", "3"),
        function("SUM(x)", "Returns the sum.").example("SUM(n)", "12"),
        function("VAR_POP(x)", "Returns the population variance, with the type of `AVG(x)`.")
            .example("VAR_POP(n)", "6"),
        function("VAR_SAMP(x)", "Returns the sample variance, with the type of `AVG(x)`.")
            .aliases(&["VARIANCE"])
            .example("VAR_SAMP(n)", "9"),
    ],
};

pub(super) const OVER: Category = Category {
    title: "Ranking and OVER window functions",
    input: Some(INPUT),
    functions: &[
        function(
            "CUME_DIST() OVER (…) → DOUBLE",
            "Returns the fraction of the partition's rows that precede the row or tie with it.",
        )
        .example("ROUND(CUME_DIST() OVER (ORDER BY n), 2)", "0.33; 0.67; 1.0"),
        function("DENSE_RANK() OVER (…) → BIGINT", "Returns the row's rank, without gaps after ties.")
            .example("DENSE_RANK() OVER (ORDER BY s)", "1; 1; 2"),
        function("LAG(x [, offset [, default]]) OVER (…)", "Returns the value `offset` rows earlier, by default 1.")
            .example("LAG(n, 1, 0) OVER (ORDER BY n)", "0; 1; 4"),
        function("LEAD(x [, offset [, default]]) OVER (…)", "Returns the value `offset` rows later, by default 1.")
            .example("LEAD(n) OVER (ORDER BY n)", "4; 7; NULL"),
        function("NTH_VALUE(x, n) OVER (…)", "Returns the value in the `n`th row of the frame.")
            .example("NTH_VALUE(n, 2) OVER (ORDER BY n)", "NULL; 4; 4"),
        function(
            "NTILE(n) OVER (…)",
            "Divides the partition into `n` buckets, and returns the number of the row's bucket.",
        )
        .example("NTILE(2) OVER (ORDER BY n)", "1; 1; 2"),
        function("PERCENT_RANK() OVER (…) → DOUBLE", "Returns the row's relative rank, from 0 to 1.")
            .example("PERCENT_RANK() OVER (ORDER BY n)", "0.0; 0.5; 1.0"),
        function("RANK() OVER (…) → BIGINT", "Returns the row's rank, with gaps after ties.")
            .example("RANK() OVER (ORDER BY s)", "1; 1; 3"),
        function("ROW_NUMBER() OVER (…) → BIGINT", "Numbers the rows of the partition, starting at 1.")
            .example("ROW_NUMBER() OVER (ORDER BY n DESC)", "3; 2; 1"),
    ],
};
