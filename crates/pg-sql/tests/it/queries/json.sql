-- Fields.
SELECT details -> 'author', details -> 'author' ->> 'name', details #> '{prizes,0}', details #>> '{prizes,-1}' FROM books ORDER BY id
SELECT notes -> 'a', notes -> 'a' -> 1, notes -> 'a' ->> 1, notes #>> '{a,0}', notes::jsonb, notes::text FROM books ORDER BY id
SELECT (details ->> 'year')::int AS year, count(*), sum((details -> 'year')::numeric) FROM books GROUP BY 1 ORDER BY 1
SELECT details -> 'author', count(*) FROM books GROUP BY 1 ORDER BY 1
SELECT DISTINCT details -> 'prizes' FROM books ORDER BY 1
SELECT notes FROM books ORDER BY notes -- fails
SELECT (details -> 'author')::int FROM books -- fails
SELECT jsonb_extract_path_text(details, 'author', 'name'), json_extract_path(notes, 'a', '0'), jsonb_typeof(details -> 'year') FROM books ORDER BY id
SELECT jsonb_extract_path(details, VARIADIC ARRAY['author', 'name']) FROM books ORDER BY id
SELECT details['author']['name'], details['prizes'][0] FROM books ORDER BY id
SELECT '{"a": 1'::jsonb -- fails
SELECT value FROM jsonb_array_elements('[{"b":1}, {"aa":1}, [1], [], [[]], [null], true, 2, 1.0, "a", null, {}]') ORDER BY 1
-- Conditions.
SELECT id FROM books WHERE details @> '{"author": {"name": "n1"}}' AND details -> 'prizes' ? 'gold' ORDER BY id
SELECT id FROM books WHERE details -> 'prizes' ?| ARRAY['silver', 'x'] AND details ?& '{year,author}' ORDER BY id
SELECT id FROM books WHERE details -> 'year' > '1992' AND jsonb_array_length(details -> 'prizes') > 0 ORDER BY id
SELECT id FROM books WHERE details @? '$.prizes[*] ? (@ == "silver")' OR details @@ '$.year < 1991' ORDER BY id
SELECT id, jsonb_path_query(details, '$.prizes[*]') FROM books ORDER BY 1, 2
SELECT jsonb_path_query_first(details, '$ ? (@.year > $year).author.name', vars => '{"year": 1991}') FROM books ORDER BY id
SELECT jsonb_path_query_array(details, 'strict $.prizes[0]') FROM books -- fails
-- Rows from documents.
SELECT prize, count(*) FROM books, jsonb_array_elements_text(details -> 'prizes') AS prize GROUP BY 1 ORDER BY 1
SELECT id, e.value, e.ordinality FROM books LEFT JOIN LATERAL jsonb_array_elements(details -> 'prizes') WITH ORDINALITY e ON true ORDER BY 1, 3
SELECT id, key, value FROM books, jsonb_each(details) WHERE id < 3 ORDER BY 1, 2
SELECT * FROM json_each_text('{"b": [1,  2], "a": null, "b": "\u00e4"}')
SELECT jsonb_each('{"a": 1}'), json_array_elements('[ 1 , {"a" :2}]')
SELECT DISTINCT jsonb_object_keys(details) FROM books ORDER BY 1
SELECT jsonb_array_elements(details) FROM books -- fails
SELECT id, r.* FROM books, jsonb_to_record(details) AS r(year int, author jsonb, prizes text[], missing date) ORDER BY id
SELECT * FROM json_to_recordset('[{"a": "1", "b": {"c":  1}, "d": "x"}, {"a": 2, "e": [[1, 2], [3, null]]}, {"e": "{1}"}]') AS r(a int, b text, d json, e int[])
SELECT * FROM jsonb_to_recordset('[{"price": 1.255, "code": "a"}]') AS r(price numeric(5, 2), code char(3))
SELECT * FROM jsonb_to_record('{"code": "abcd"}') AS r(code varchar(3)) -- fails
SELECT * FROM jsonb_to_record('{"a": [[1], 2]}') AS r(a int[]) -- fails
SELECT * FROM jsonb_to_record('{"a": 1}') AS r(a int[]) -- fails
SELECT * FROM jsonb_to_recordset('[1]') AS r(a int) -- fails
-- Documents from rows.
SELECT row_to_json(books), to_jsonb(books) FROM books ORDER BY id
SELECT to_json(l), row_to_json(l, true) FROM loans l WHERE id < 3 ORDER BY id
SELECT json_agg(m ORDER BY id), jsonb_agg(city ORDER BY id), json_agg(ARRAY[id] ORDER BY id) FROM members m
SELECT coalesce(json_agg(t), '[]') FROM (SELECT * FROM nothing) t
SELECT json_object_agg(name, joined ORDER BY id), jsonb_object_agg(id % 2, name ORDER BY id) FROM members
SELECT json_object_agg(city, id) FROM members -- fails
SELECT json_build_object('id', id, 'tags', tags, 'price', price, 1, NULL, 'notes', notes), jsonb_build_array(code, rating, is_rare, 'x') FROM books ORDER BY id
SELECT json_build_object('a') -- fails
SELECT array_to_json(array_agg(row_to_json(m) ORDER BY id)), array_to_json('{{1,2},{3,4}}'::int[], true), to_json(ROW(1, 'a'::text)) FROM members m
SELECT to_json('NaN'::float8), to_jsonb(1e20::float8), to_json('infinity'::timestamp), to_json(1::oid), json_object('{a,1,b,NULL}')
SELECT to_json('a') -- fails
-- Changes.
SELECT details || '{"year": null, "new": 1}', details - 'author', details - '{year,prizes}'::text[], details #- '{prizes,0}' FROM books ORDER BY id
SELECT jsonb_set(details, '{author,name}', to_jsonb(title)), jsonb_insert(details, '{prizes,0}', '"x"', insert_after => true) FROM books ORDER BY id
SELECT jsonb_pretty(details), jsonb_strip_nulls(jsonb_build_object('title', title)), json_strip_nulls(notes, true) FROM books ORDER BY id
