-- Kinds of joins
SELECT m.name, l.id FROM members m JOIN loans l ON l.member = m.id
SELECT m.name, l.id FROM members m LEFT JOIN loans l ON l.member = m.id AND l.state = 'late'
SELECT m.name, l.id FROM members m RIGHT OUTER JOIN loans l ON l.member = m.id
SELECT m.id, l.id FROM members m FULL JOIN loans l ON l.member = m.id AND l.id < 9
SELECT count(*) FROM members CROSS JOIN visits, nothing
SELECT a.id, b.id FROM members a, members b WHERE a.city = b.city AND a.id < b.id
SELECT * FROM members m JOIN loans l JOIN items i ON i.loan = l.id ON l.member = m.id
SELECT m.id, l.id, i.book FROM members m LEFT JOIN (loans l JOIN items i ON i.loan = l.id) ON l.member = m.id
SELECT m.id, l.id FROM ((members m LEFT JOIN loans l ON ((l.member = m.id))))
SELECT j.name, j.minutes FROM (members m JOIN visits v ON v.member = m.id) AS j
SELECT j.* FROM (members JOIN visits ON member = id) j (a, b)
SELECT public.members.id, members.name FROM public.members
SELECT * FROM ONLY members
SELECT m.* AS ignored FROM members m
SELECT c.tableoid, tableoid, nspname FROM pg_namespace c WHERE nspname = 'public'
SELECT * FROM pg_namespace a JOIN pg_namespace b USING (oid) -- any rows
SELECT x, name FROM members AS m (x)
SELECT sample.id top, start.id global FROM members sample JOIN members start ON sample.id = start.id + 1

-- USING and NATURAL
SELECT * FROM members JOIN loans USING (id)
SELECT * FROM loans LEFT JOIN visits USING (member) WHERE id < 5
SELECT * FROM members RIGHT JOIN books USING (id)
SELECT id, members.id, books.id FROM members FULL JOIN books USING (id)
SELECT id, name, title, state FROM members FULL JOIN books USING (id) FULL JOIN loans USING (id)
SELECT id, count(*) FROM members FULL JOIN loans USING (id) GROUP BY id
SELECT members.id, count(*) FROM members JOIN loans USING (id) GROUP BY id
SELECT members.*, id FROM members JOIN loans USING (id)
SELECT * FROM loans NATURAL JOIN visits WHERE id < 4
SELECT * FROM members NATURAL LEFT JOIN nothing
SELECT count(*) FROM members NATURAL JOIN items
SELECT * FROM (VALUES (1, 2, 3)) a (x, y, z) JOIN (VALUES (2.0, 1, 4)) b (y, x, w) USING (y, x)
SELECT * FROM visits v, members JOIN loans USING (id) WHERE v.member = id AND branch = 'north'

-- LATERAL
SELECT m.id, l.* FROM members m, LATERAL (SELECT id, fee FROM loans WHERE member = m.id ORDER BY fee DESC LIMIT 2) l
SELECT m.id, l.n FROM members m LEFT JOIN LATERAL (SELECT m.name AS n FROM loans WHERE member = m.id AND id > 30) l ON true
SELECT m.id, a.x, b.y FROM members m CROSS JOIN LATERAL (SELECT id * 2 AS x) a CROSS JOIN LATERAL (SELECT x + id AS y) b
SELECT m.id, v.* FROM members m, LATERAL (VALUES (m.id, 'a'), (-m.id, name)) v
SELECT m.id, x.n FROM members m, nothing RIGHT JOIN LATERAL (SELECT m.id AS n) x ON true

-- Functions in FROM
SELECT * FROM generate_series(1, 3)
SELECT g, g.g FROM generate_series(1, 3) g
SELECT g, g.n FROM pg_catalog.generate_series(1, 3) AS g (n)
SELECT * FROM generate_series(5, 7) WITH ORDINALITY
SELECT id, tag, n FROM books, unnest(tags) WITH ORDINALITY AS t (tag, n)
SELECT id, tag FROM books LEFT JOIN LATERAL unnest(tags) tag ON tag <> 'new'
SELECT * FROM unnest(ARRAY[1, 2, 3], ARRAY['a', 'b'])
SELECT * FROM unnest(ARRAY[1, 2], ARRAY['a']) WITH ORDINALITY u (a, b)
SELECT * FROM ROWS FROM (generate_series(1, 3), upper('a'), jsonb_each('{"a": 1}')) WITH ORDINALITY
SELECT * FROM upper('a')
SELECT * FROM current_date -- any rows
SELECT * FROM coalesce(NULL, 2) WITH ORDINALITY c
SELECT id, e.key, e.value FROM books, jsonb_each(details) e
SELECT e, value, e.value FROM jsonb_array_elements('[1, {"a": 2}]') e
SELECT e ->> 'a' FROM jsonb_array_elements('[{"a": 2}]') AS e
SELECT * FROM jsonb_to_recordset('[{"a": 1, "b": "xyz"}, {"c": [1.5]}]') AS r (a int, b text, c double precision[])
SELECT * FROM json_to_record('{"a": 1.256}') AS (a numeric(4, 1), b timestamp with time zone)

-- Whole rows
SELECT m::text FROM members m
SELECT to_jsonb(m), row_to_json(m.*) FROM members m
SELECT m.id, to_jsonb(l), l IS NULL FROM members m LEFT JOIN loans l ON l.member = m.id AND l.id < 4
SELECT m.id, count(v), count(v.*) FROM members m LEFT JOIN visits v ON v.member = m.id GROUP BY m.id
SELECT a, b FROM (SELECT NULL::int AS x) a FULL JOIN (SELECT NULL::int AS y) b ON x = y
SELECT (m).name, (m).* FROM members m
SELECT ROW(m.*, 1) FROM members m
SELECT json_agg(t) FROM (SELECT id, name FROM members ORDER BY id) t

-- Set operations and VALUES
SELECT member FROM loans UNION SELECT id FROM members ORDER BY 1
SELECT member FROM visits UNION ALL SELECT id FROM books UNION ALL SELECT 1.5
SELECT member FROM visits INTERSECT ALL SELECT member FROM loans
SELECT member FROM visits EXCEPT ALL SELECT member FROM loans
SELECT id FROM members EXCEPT SELECT 1 UNION SELECT 20 INTERSECT SELECT 20
SELECT 1 UNION SELECT 1 UNION ALL SELECT 1
SELECT 1 UNION ALL SELECT 1 UNION SELECT 2
SELECT NULL AS a, '1' AS b UNION ALL SELECT 2, 3
SELECT 'a' UNION SELECT 'b' ORDER BY 1 DESC
(SELECT id FROM members ORDER BY id DESC LIMIT 2) UNION ALL (SELECT id FROM loans ORDER BY id LIMIT 1) ORDER BY id OFFSET 1
(SELECT name FROM members) ORDER BY id DESC
SELECT title FROM books UNION SELECT code FROM books
VALUES (1, 'a', NULL), (2.5, NULL, NULL) ORDER BY column1 DESC
VALUES (1), (2), (3) ORDER BY -column1 LIMIT 2
TABLE members
TABLE nothing UNION ALL SELECT id, name FROM (TABLE members) m
SELECT count(*) FROM (SELECT FROM members) m
SELECT l.id, m.name FROM loans l, members m WHERE (l.member = m.id AND l.books = 1) OR (m.city = 'rome' AND l.member = m.id)
SELECT l.id, m.name FROM loans l LEFT JOIN members m ON (l.member = m.id AND l.books = 1) OR l.member = m.id
SELECT m.id, l.id FROM members m TABLESAMPLE BERNOULLI (100) LEFT JOIN loans AS l TABLESAMPLE SYSTEM (0) ON l.member = m.id
SELECT count(*) BETWEEN 1 AND 39 FROM visits TABLESAMPLE BERNOULLI ($1) -- with 50
SELECT * FROM visits TABLESAMPLE BERNOULLI (101) -- fails
SELECT * FROM visits TABLESAMPLE BERNOULLI (NULL) -- fails
