SET 'pipeline.global-job-parameters' = 'prefix:is';
CREATE TEMPORARY FUNCTION described AS 'decorated.described' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION nest AS 'decorated.nest' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION words AS 'decorated.words' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION shout AS 'decorated.shout' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION negated AS 'decorated.negated' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION doubled AS 'decorated.doubled' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION distinct_sum AS 'decorated.distinct_sum' LANGUAGE PYTHON;

SELECT
    CAST(word AS STRING) AS c1,
    CAST(letters AS STRING) AS c2,
    CAST(described(n, s, n > 1, n * 0.5e0) AS STRING) AS c3,
    CAST(described(DATE '1969-12-31', TIME '10:00:00', TIMESTAMP '1960-01-01 00:00:00.123', n) AS STRING) AS c4,
    CAST(described(ARRAY[n, letters], MAP['k', s], CAST(ROW(n, s) AS ROW<a INT, b STRING>)) AS STRING) AS c5,
    CAST(nest(n, s) AS STRING) AS c6,
    CAST(shout(s) AS STRING) AS c7,
    CAST(negated(n + 0.25) AS STRING) AS c8,
    CAST(doubled(letters) AS STRING) AS c9
FROM (VALUES (1, 'grüne tür'), (2, CAST(NULL AS STRING))) AS t (n, s)
LEFT JOIN LATERAL TABLE(words(s)) AS w (word, letters) ON TRUE;

CREATE TEMPORARY TABLE numbers (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '200',
    'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '100');
SELECT distinct_sum(c) AS total FROM (SELECT COUNT(*) AS c FROM numbers GROUP BY MOD(n, 7));
