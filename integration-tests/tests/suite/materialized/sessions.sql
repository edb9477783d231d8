-- One step per line. All steps run in one session.

-- Settings
SET intervalstyle TO iso_8601; SELECT interval '1 day 2 hours'; SHOW IntervalStyle;
SET intervalstyle = 'roman';
RESET intervalstyle; SELECT interval '1 day 2 hours';
SET TIME ZONE INTERVAL '+05:30' HOUR TO MINUTE; SHOW TIME ZONE; SELECT timestamptz '2024-03-10 12:00+00';
SET TIME ZONE -8; SHOW timezone; SELECT timestamptz '2024-03-10 12:00+00';
SET timezone = 'europe/berlin'; SHOW timezone;
SET TIME ZONE 'Nowhere';
SET DateStyle = 'ISO'; SHOW DateStyle;
SET extra_float_digits TO 3; SET row_security = false; SHOW row_security;
SET client_min_messages TO WARNING; SHOW client_min_messages;
SET lock_timeout = 2000; SHOW lock_timeout; SET statement_timeout = '1.5min'; SHOW statement_timeout;
SET statement_timeout = 'soon';
SET application_name = 'a tool'; SELECT current_setting('application_name');
SHOW nothing;
SELECT set_config('app.tenant', '7', false); SHOW app.tenant;
RESET ALL; SHOW application_name; SHOW lock_timeout;

-- The search path
SELECT set_config('search_path', '', false); SHOW search_path; SELECT id FROM public.notes;
SELECT id FROM notes;
SET search_path = ''; SHOW search_path;
SET search_path TO "$user", 'No Such', public; SHOW search_path; SELECT id FROM notes;
SET search_path = information_schema, public; SELECT table_name FROM schemata, (SELECT 1 AS table_name) t LIMIT 1;
SET SCHEMA 'public'; SHOW search_path;

-- Transactions
BEGIN; SET application_name = 'undone'; ROLLBACK; SHOW application_name;
BEGIN; SET application_name = 'kept'; SET LOCAL application_name = 'local'; SHOW application_name; COMMIT; SHOW application_name;
BEGIN; SELECT set_config('application_name', 'local', true); SHOW application_name; END; SHOW application_name;
BEGIN; SAVEPOINT one; SET application_name = 'two'; SELECT 1 / 0;
SELECT 1;
ROLLBACK TO SAVEPOINT other;
ROLLBACK TO one; SHOW application_name; RELEASE SAVEPOINT one; COMMIT;
BEGIN; SELECT 1 / 0; COMMIT;
SAVEPOINT outside;
START TRANSACTION; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; SHOW transaction_isolation; SHOW transaction_read_only;
SELECT now() = transaction_timestamp(), now() < statement_timestamp(); LOCK TABLE pg_catalog.pg_class IN ACCESS SHARE MODE;
DISCARD ALL;
ROLLBACK; SHOW TRANSACTION ISOLATION LEVEL;
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE; BEGIN; SHOW transaction_isolation; COMMIT;

-- Prepared statements and cursors
PREPARE find (int, numeric(4, 1)) AS SELECT note, $2 FROM notes WHERE id = $1; EXECUTE find('1', 2 + 0.25);
PREPARE find AS SELECT 1;
EXECUTE find(1);
PREPARE inferred AS SELECT $1 + id FROM notes; EXECUTE inferred(2);
PREPARE plain AS SELECT 1; EXECUTE plain; DEALLOCATE plain;
EXECUTE plain;
DEALLOCATE PREPARE plain;
DISCARD ALL; EXECUTE find(1, 2);
BEGIN; DECLARE c NO SCROLL CURSOR FOR SELECT generate_series(1, 5); FETCH 2 FROM c; MOVE c; FETCH ALL c; CLOSE c; COMMIT;

-- COPY
COPY notes TO STDOUT;
COPY public.notes (note, id) TO STDOUT WITH CSV HEADER;
COPY notes TO STDOUT WITH BINARY;
COPY (SELECT 1.50, NULL::text, ARRAY[date '2024-03-10'] UNION ALL SELECT 2, '', NULL) TO STDOUT (FORMAT binary);
COPY (SELECT 1 WHERE false) TO STDOUT (FORMAT "binary");
COPY (SELECT E'a\tb\\c\nd|e', NULL, '') TO STDOUT WITH DELIMITER AS '|' NULL AS 'none';
COPY (SELECT 'a;b' AS "x;y", NULL, '', 'it''s', 1 AS n) TO STDOUT (FORMAT csv, HEADER true, DELIMITER ';', QUOTE '''', ESCAPE '\', FORCE_QUOTE (n));
COPY notes TO STDOUT CSV FORCE QUOTE *;
COPY notes TO STDOUT (FORMAT csv, HEADER false, ENCODING 'UTF8');
COPY notes (missing) TO STDOUT;
COPY notes TO STDOUT (FORMAT xml);
COPY notes TO STDOUT (FORMAT binary, DELIMITER ',');
