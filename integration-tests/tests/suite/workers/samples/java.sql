SET 'pipeline.global-job-parameters' = 'prefix:is';
CREATE TEMPORARY FUNCTION successor AS 'Samples$Next';
CREATE TEMPORARY FUNCTION hinted AS 'Samples$Hinted';
CREATE TEMPORARY FUNCTION class_of AS 'Samples$Describe';
CREATE TEMPORARY FUNCTION words AS 'Samples$Split';
CREATE TEMPORARY FUNCTION once AS 'Samples$Once';
CREATE TEMPORARY FUNCTION distinct_sum AS 'Samples$DistinctSum';

SELECT
    CAST(word AS STRING) AS c1,
    CAST(letters AS STRING) AS c2,
    CAST(same AS STRING) AS c3,
    CAST(successor(n) AS STRING) AS c4,
    CAST(successor(CAST(letters AS BIGINT)) AS STRING) AS c5,
    CAST(successor(n > 1) AS STRING) AS c6,
    CAST(successor(s) AS STRING) AS c7,
    CAST(successor(s, n, letters) AS STRING) AS c8,
    CAST(successor(DATE '1969-12-31') AS STRING) AS c9,
    CAST(HOUR(successor(TIME '10:00:00', n)) AS STRING) AS c10,
    CAST(successor(x'6162') = x'61' AS STRING) AS c11,
    CAST(successor(ARRAY['k', s]) AS STRING) AS c12,
    CAST(successor(MAP['k', n]) AS STRING) AS c13,
    CAST(successor(ROW(n, s)).name AS STRING) AS c14,
    CAST(hinted(CAST('12345678901234567890123.25' AS DECIMAL(25, 2))) AS STRING) AS c15,
    CAST(hinted(TIMESTAMP '9000-01-01 00:00:00.123', TO_TIMESTAMP_LTZ(n, 0)) AS STRING) AS c16,
    CAST(class_of(s) AS STRING) AS c17,
    CAST(class_of(ROW(n, s)) AS STRING) AS c18,
    CAST(class_of(ARRAY[n]) AS STRING) AS c19,
    CAST(class_of(CAST(n AS TINYINT)) AS STRING) AS c20
FROM (VALUES (1, 'grüne tür'), (2, CAST(NULL AS STRING))) AS t (n, s)
LEFT JOIN LATERAL TABLE(words(s)) ON TRUE
CROSS JOIN LATERAL TABLE(once(word)) AS o (same);

CREATE TEMPORARY TABLE numbers (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '200',
    'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '100');
SELECT distinct_sum(c) AS total FROM (SELECT COUNT(*) AS c FROM numbers GROUP BY MOD(n, 7));
