-- For a NULL document, PostgreSQL 18 repeats the result of ON EMPTY from the row before, so two queries skip such rows.
SELECT id, json_value(details, '$.year' RETURNING int), json_value(details, '$."author"."name"'), json_value(notes, '$.a[last]'), json_value(details::text, 'lax $.prizes[0]' DEFAULT 'none' ON EMPTY) FROM books WHERE details IS NOT NULL
SELECT id, json_query(details, '$.author'), json_query(details, '$.prizes[*]' WITH WRAPPER), json_query(details, '$.prizes[*]' WITH CONDITIONAL ARRAY WRAPPER EMPTY ARRAY ON EMPTY), json_query(details, '$.prizes' RETURNING text[]) FROM books WHERE details IS NOT NULL
SELECT id, json_exists(details, '$.prizes[*] ? (@ == $prize)' PASSING 'silver' AS prize), json_exists(details, '$ ? (@.year > $low && @.year < $high)' PASSING 1990 AS low, 1990 + id AS high) FROM books
SELECT json_value(details, '$.year' RETURNING int), json_value(details, '$.year' RETURNING int ERROR ON ERROR), count(*) FROM books GROUP BY 1, 2
SELECT id FROM books WHERE json_value(details, $1 RETURNING int) > $2 -- with $.year|1992
SELECT json_value('{"n": "12"}', '$.n' RETURNING int), json_value('true', '$'), json_value('true', '$' RETURNING boolean), json_value('{"n": [{"a": 1.50}]}', '$.n.a'), json_value('"2024-01-01"', '$' RETURNING date), json_value('1.5', '$' RETURNING int)
SELECT json_value('"x"', '$' RETURNING jsonb), json_value('"x"', '$' RETURNING json), json_value('null', '$' RETURNING jsonb), json_value('"abcd"', '$' RETURNING varchar(2)), json_value('"{1}"', '$' RETURNING int[]), json_value('1.55', '$' RETURNING numeric(3, 1))
SELECT json_value('{}', '$.b' ERROR ON ERROR), json_value('{}', 'strict $.b' DEFAULT 1 ON EMPTY DEFAULT 2 ON ERROR), json_value('1', '$.a' RETURNING int DEFAULT 1.6 ON EMPTY), json_value('[1]', '$' NULL ON EMPTY DEFAULT 'x' ON ERROR)
SELECT json_value('1'::json, '$'::text), json_value(NULL, '$' DEFAULT 1 ON EMPTY), json_value('1', NULL DEFAULT 1 ON EMPTY), json_value('1' FORMAT JSON, '$')
SELECT json_exists('1', 'strict $.a'), json_exists('1', 'strict $.a' UNKNOWN ON ERROR), json_exists('1', 'strict $.a' TRUE ON ERROR), json_exists('{"n": null}', '$.n'), json_exists(NULL, '$')
SELECT json_value('1', '$x' PASSING 'a' AS X), json_value('1', '$x' PASSING NULL::int AS x), json_query('1', '$x' PASSING '{"a":1}'::json AS x), json_query('1', '$x' PASSING '[1]' FORMAT JSON AS x)
SELECT json_query('"x"', '$' RETURNING text), json_query('"x"', '$' OMIT QUOTES), json_query('"x"', '$' RETURNING text OMIT QUOTES ON SCALAR STRING), json_query('"1"', '$' RETURNING int), json_query('1', '$' RETURNING int), json_query('"[1,2]"', '$' OMIT QUOTES)
SELECT json_query('null', '$'), json_query('null', '$' RETURNING text), json_query('null', '$' RETURNING int[]), json_query('[1,  2]', '$' RETURNING json), json_query('[1]', '$' RETURNING bytea), json_query('[1,2]', '$' RETURNING char(3))
SELECT json_query('1', '$.a' WITH WRAPPER), json_query('[1]', '$' WITH UNCONDITIONAL WRAPPER), json_query('[1,2]', '$[*]' WITHOUT ARRAY WRAPPER KEEP QUOTES EMPTY OBJECT ON ERROR), json_query('1', '$.a' RETURNING text EMPTY ON EMPTY), json_query('1', '$.a' RETURNING int[] EMPTY ARRAY ON EMPTY)
SELECT json_value('[1]', '$' ERROR ON ERROR) -- fails
SELECT json_value('[1,2]', '$[*]' ERROR ON ERROR) -- fails
SELECT json_value('{}', '$.b' ERROR ON EMPTY) -- fails
SELECT json_value('"x"', '$' RETURNING int ERROR ON ERROR) -- fails
SELECT json_value('1', '$.a' RETURNING varchar(2) DEFAULT 'abc' ON EMPTY) -- fails
SELECT json_value('1', '$.a' EMPTY ON EMPTY) -- fails
SELECT json_value('x'::text, '$') -- fails
SELECT json_value(1, '$') -- fails
SELECT json_value('1', '$x') -- fails
SELECT json_exists('1', 'strict $.a' ERROR ON ERROR) -- fails
SELECT json_query('1', '$' WITH WRAPPER OMIT QUOTES) -- fails
SELECT json_object('a': 1, 'b': NULL ABSENT ON NULL RETURNING jsonb), json_object('a': 1 RETURNING text), json_object('a': '{"b":1}' FORMAT JSON), json_object('a': '1'::jsonb RETURNING json), json_object('a': 1 RETURNING bytea), json_object(RETURNING jsonb)
SELECT json_object(key VALUE value), json_object(key: value WITH UNIQUE KEYS), json_object('{a}', '{1}') FROM json_each('{"a": 1}')
SELECT json_array(1, NULL NULL ON NULL), json_array(1, NULL, true, date '2024-01-01', 1.50)::text, json_array(RETURNING jsonb), json_array('[1]' FORMAT JSON, '[1]')
SELECT json_object('a': 1, 'a': NULL ABSENT ON NULL WITH UNIQUE KEYS) -- fails
SELECT json_object('a': 'null'::jsonb, 'b': 1, 'b': ' null'::json ABSENT ON NULL RETURNING jsonb), json_object('a': 'null'::json ABSENT ON NULL), jsonb_object_agg_strict('a', 'null'::jsonb), jsonb_agg_strict('null'::jsonb)
SELECT json_object('a': 1 RETURNING int) -- fails
SELECT json_object('a': 1 RETURNING varchar(3)) -- fails
SELECT json_arrayagg(city ORDER BY id DESC), json_arrayagg(city ORDER BY id NULL ON NULL RETURNING jsonb), json_arrayagg(to_jsonb(id) ORDER BY id) FILTER (WHERE id > 5), json_objectagg(name: city ABSENT ON NULL WITH UNIQUE KEYS RETURNING jsonb) FROM members
SELECT json_objectagg(name VALUE city) OVER (ORDER BY id), json_arrayagg(id RETURNING text) OVER (ORDER BY id) FROM members
SELECT json_objectagg(branch: minutes WITH UNIQUE KEYS) FROM visits WHERE branch IS NOT NULL -- fails
SELECT json_serialize('{"a":  1}'), json_serialize('{"a":1}' RETURNING bytea), json('{"a":  1}'), json_scalar(NULL::int), json_scalar('a'::text)
SELECT json_serialize('x') -- fails
SELECT * FROM jsonb_to_record('{"code": "ab   "}') AS r(code varchar(3))
