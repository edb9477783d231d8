-- Literals
SELECT 1, 2147483648, -2147483648, -9223372036854775808, 9223372036854775808, 1.50, .5, 1e3, 1_000, 0x1F, 0b11, 0o17, - -1
SELECT 'a', NULL, true, E'a\tb', $$it's$$, $q$a$q$, U&'\00e4', N'a', 'a''b'
SELECT int '1', bigint '2', double precision '1.5', numeric(3, 1) '1.25', bool 't', text 'a', char 'abc', varchar(2) 'abc', pg_catalog.int4 '3'
SELECT date '2024-01-02', time '10:00', timestamp(0) '2024-01-02 03:04:05.6', timestamp with time zone '2024-01-02 03:00+02', jsonb '{}'
SELECT interval '1' day, interval '90' minute, interval '1.5' hour, interval '1-2' year to month, interval '1 2:03:04' day to minute, interval '1:30' minute to second
SELECT interval '1 2' day to hour, interval '1.2345' second(2), interval(1) '1.25 seconds', '25 hours'::interval day, interval '-14 months' year

-- Types
SELECT 'abc'::char, 'abc'::character(5), 'abc'::character varying(2), 'abc'::bpchar, 'abc'::"char", 'abc'::name, CAST('abc' AS pg_catalog.varchar)
SELECT 1::float, 1::float(24), 1::float(25), 1::real, 1::dec(3, 1), 15::numeric(2, -1), 1::smallint, 1::int8, 1::boolean
SELECT '{1}'::int[], '{1}'::int[3][], '{1}'::integer ARRAY, '{a}'::_text, '{abc}'::varchar(2)[], '10:00'::time(0) without time zone
SELECT date(lent), text(id), float8(fee), int4(weight), timestamptz(due), "numeric"(id), bool('t') FROM loans

-- Precedence
SELECT -2 ^ 2, 2 ^ 3 ^ 2, 2 * 3 ^ 2, 1 + 2 * 3 % 4, -1::text::int, 7 - -2, 2*-3, 1<-1, 1>=-1, @ -3 + 1, |/ 16 + 9, ~ 1 + 1
SELECT 1 + 2 || 'a', 'a' || 1 + 2, 1 | 2 & 4, 1 << 2 + 1, 5 # 1
SELECT 'x' || 'abc' ~ 'xa', 'a' || 'b' LIKE 'a' || '%', 'ab' ~ 'a' = true, 1 = 1 IS TRUE, NOT 1 = 2, NOT NULL IS NULL, true OR false AND false
SELECT 1 + 1 BETWEEN 1 AND 1 + 1 AND true, 1 IN (1) = true, 1 < 2 IS NOT DISTINCT FROM true, 1 ISNULL, 1 NOTNULL, true = NOT false
SELECT details -> 'author' ->> 'name' || '!', (details ->> 'year')::int + 1, details ->> 'year' = '1991', details ? 'year' AND details ?| '{a,year}' AND details ?& '{year}' FROM books
SELECT lent AT TIME ZONE 'Asia/Tokyo' + interval '1 hour', due::timestamp AT TIME ZONE 'UTC' AT TIME ZONE 'Europe/Oslo', lent AT LOCAL FROM loans
SELECT 1 OPERATOR(pg_catalog.+) 2 * 3, 'a' OPERATOR(pg_catalog.~) '^a$' COLLATE pg_catalog.default, OPERATOR(pg_catalog.-) 1, 'a'::text COLLATE "C" < 'b'

-- Names of columns
SELECT id::text, (id), id + 1, (id + 1)::text::int, CASE WHEN true THEN 1 END, CASE WHEN true THEN 1 ELSE id END, ARRAY[id], (ARRAY[id])[1], ROW(id), coalesce(id) FROM members
SELECT id value, id AS select, id "A b", id name, id end, id format FROM members
SELECT floor, position, year, path, interval FROM (VALUES (1, 2, 3, 4, 5)) v (floor, position, year, path, interval)
SELECT a, rows FROM (SELECT 1 AS a, 2 rows) t
SELECT current_date, current_timestamp, current_timestamp(0), localtime, localtimestamp(2), current_time -- any rows
SELECT current_user, session_user, user, current_role, current_catalog, current_schema, current_schema() -- any rows

-- Tests and conditionals
SELECT is_rare IS TRUE, is_rare IS NOT TRUE, is_rare IS FALSE, is_rare IS NOT FALSE, is_rare IS UNKNOWN, is_rare IS NOT UNKNOWN FROM books
SELECT pages IS DISTINCT FROM 80, price IS NOT DISTINCT FROM 7, notes IS DISTINCT FROM NULL, 'a' IS DISTINCT FROM 'b', NULL IS DISTINCT FROM NULL FROM books
SELECT due IS DISTINCT FROM returned, due = opens, due < lent FROM loans
SELECT id BETWEEN SYMMETRIC 5 AND 2, id NOT BETWEEN 2 AND 5.5, id + 1 NOT BETWEEN SYMMETRIC NULL AND 3, '3' BETWEEN id AND 5 FROM members
SELECT id IN (1, 2.5, '3'), id NOT IN (1, NULL), id IN (id + 1, 4, 5), city IN ('oslo'), joined IN ('2024-01-05', '2024-01-14'), 'a' IN ('a', 'b') FROM members
SELECT code IN ('c1', 'c2 '), title IN ('The Sea', 'x'), rating IN (0.8, 1.6), rating = 0.8, tags IN ('{art}', '{}') FROM books
SELECT 'art' = ANY (tags), 1 <> ALL (shelves), id > ALL ('{1,2}'), id = ANY (ARRAY[1.0, 2.5]), id = ANY (NULL), id < ALL (ARRAY[]::int[]) FROM books
SELECT CASE city WHEN 'oslo' THEN 1 WHEN NULL THEN 2 ELSE 2.5 END, CASE WHEN id > 2 THEN 'a' END, CASE 'a' WHEN 'a' THEN NULL END FROM members
SELECT CASE WHEN id > 2 THEN title ELSE code END, CASE WHEN id > 2 THEN code ELSE title END, coalesce(title, code), coalesce(pages, rating, 0), coalesce(NULL, NULL) FROM books
SELECT nullif(id, 1), nullif(id, 2.0), nullif(pages, 40), nullif(title, ''), nullif('a', 'a'), nullif(1, NULL), nullif(code, 'c1') FROM books
SELECT nullif(due, opens) FROM loans
SELECT greatest(id, 2.5, NULL), least(title, 'b'), greatest('a', 'b') FROM books
SELECT '{}' IS JSON, '[1' IS JSON, '1' IS JSON SCALAR, ' []' IS JSON ARRAY, '[]' IS NOT JSON OBJECT, NULL IS JSON, '{}'::jsonb IS JSON VALUE

-- Rows
SELECT (1, 2) = (1, 2), (1, NULL) = (1, 2), (1, NULL) <> (2, 2), (1, 2) < (1, 3), (1, NULL) < (2, 1), (1, 2, 3) >= (1, 2, 3), (NULL, 1) > (1, 0), ROW(1) = ROW('1')
SELECT (1, NULL) IS NULL, (1, NULL) IS NOT NULL, (NULL, NULL) IS NULL, (1, NULL) IS DISTINCT FROM (1, NULL), ROW() IS NULL, (ROW(1, 2)).f2
SELECT loan FROM items WHERE (loan, position) IN ((3, 1), (6, 2)) OR (loan, position) BETWEEN (30, 2) AND (33, 2)
SELECT a = b, a < b FROM members a, members b WHERE a.id < 3 AND b.id < 3

-- Arrays and subscripts
SELECT ARRAY[1, 2.5], ARRAY['a', NULL], ARRAY[[1, 2], [3, 4]], ARRAY[ARRAY[1], ARRAY[2.5]], ARRAY['1']::int[], ARRAY[]::text[], ARRAY[[1], ['2']]::numeric(3, 1)[], ARRAY[(1, 'a')]
SELECT tags[1], tags[id % 3], b.tags[2:], tags[:1], tags[:], shelves[1.6], shelves['1'], shelves[NULL], shelves[1][1] FROM books b
SELECT (ARRAY[[1, 2], [3, 4]])[2][1], (ARRAY[[1, 2], [3, 4]])[1:2][2], (string_to_array('a b', ' '))[2]
SELECT details['author']['name'], details['prizes'][0], details['prizes']['-1'], ('{"1": 2}'::jsonb)[1] FROM books
SELECT tags || 'x'::text, shelves || 1, 1 || shelves, shelves || '{7}', title || id, id || 'a', is_rare || '!', details || '{"a": 1}', details || title, cover || 'a', code || code FROM books

-- Calls with their own syntax
SELECT extract(year FROM due), extract('month' FROM due), EXTRACT(EPOCH FROM lent) FROM loans
SELECT substring(name FROM 2 FOR 2), substring(name FROM 2), substring(name FOR 2), substring(name, 2, 1), substr(name, 2), substring(name FROM '[0-9]'), substring(name SIMILAR '_#"%#"_' ESCAPE '#') FROM members
SELECT position('a' IN name), overlay(name PLACING 'xx' FROM 2 FOR 1), overlay(name PLACING 'x' FROM 2), left(name, 1), right(name, 1) FROM members
SELECT trim(' a '), trim(BOTH FROM ' a '), trim(LEADING 'x' FROM 'xax'), trim(TRAILING FROM ' a '), trim('x' FROM 'xax'), trim('xax', 'x')
SELECT title LIKE '%!%' ESCAPE '!', title NOT ILIKE 'the%', title LIKE ANY (ARRAY['T%', 'a%']), title NOT LIKE ALL ('{T%,a%}'), title SIMILAR TO '(T|a)%', title NOT SIMILAR TO '%#_%' ESCAPE '#', code LIKE 'c1' FROM books
SELECT (due, due + 2) OVERLAPS (date '2024-03-05', date '2024-03-08'), (opens, interval '1 day') OVERLAPS (opens, opens) FROM loans
SELECT ceil(1.5), ceiling(1.5), floor(-1.5)
SELECT make_interval(days => 2), make_interval(1, hours := 3), make_interval(), make_date(day => 3, year => 2024, month => 2), jsonb_set('{}', '{a}', '1', create_if_missing => false)
SELECT concat_ws('-', VARIADIC tags), format('%s %s', VARIADIC ARRAY[1, 2]), jsonb_extract_path(details, VARIADIC '{author,name}'), concat(1, 'a', NULL) FROM books
SELECT json_object('a': id, 'b' VALUE city), json_array(id, city, 'x'), json_object(), json_array(), json_scalar(id), json_object('{a,1}') FROM members
SELECT json_object('a': details), json_array(details, NULL) FROM books
SELECT json_arrayagg(city ORDER BY id), json_objectagg(id: city) FILTER (WHERE id = 2) FROM members
SELECT json_arrayagg(city), jsonb_agg_strict(city) FROM members WHERE city IS NULL
