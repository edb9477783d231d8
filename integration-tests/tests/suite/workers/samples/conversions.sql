SET 'python.files' = 'conversions.py';
CREATE TEMPORARY FUNCTION reuse AS 'conversions.reuse' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION prefixes AS 'conversions.prefixes' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION latest AS 'conversions.latest' LANGUAGE PYTHON;
CREATE TEMPORARY FUNCTION unchanged AS 'conversions.unchanged' LANGUAGE PYTHON;
CREATE TEMPORARY VIEW t AS SELECT * FROM (VALUES (1, 9007199254740993), (2, NULL)) AS v (n, id);

SELECT n, reuse(n)['k'][1] AS reused, CARDINALITY(items) AS prefix, unchanged(id) AS exact
FROM t, LATERAL TABLE(prefixes(n)) AS p (items);

SELECT latest(n) AS latest FROM t;
