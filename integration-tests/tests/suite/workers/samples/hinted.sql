CREATE TEMPORARY FUNCTION by_row AS 'hinted.by_row' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION by_arrow AS 'hinted.by_arrow' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION by_pandas AS 'hinted.by_pandas' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION halves AS 'hinted.halves' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION middle AS 'hinted.middle' LANGUAGE PYTHON;

CREATE TEMPORARY VIEW every_type AS SELECT n, CASE WHEN n < 3 THEN ROW(
    n > 1, CAST(-n AS TINYINT), CAST(n AS SMALLINT), CAST(0.5 AS FLOAT), -123456789012345678901234567890123456.78, s,
    x'00ff', DATE '1969-12-31', TIME '10:00:00.123', CAST('23:59:59.123456' AS TIME(6)),
    TIMESTAMP '1960-01-01 00:00:00.123456', TO_TIMESTAMP_LTZ(n, 3), ARRAY['', s], MAP['k', ARRAY[n, NULL]]
) END AS r FROM (VALUES (1, 'tür'), (3, 'x'), (2, NULL)) AS t (n, s);

SELECT
    by_row(r) AS c1,
    by_arrow(by_row(r)) AS c2,
    by_pandas(by_row(r)) AS c3,
    part AS c4,
    tags AS c5
FROM every_type, LATERAL TABLE(halves(n, 'a', 'b'));

SELECT middle(n) AS median FROM every_type;
