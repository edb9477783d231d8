-- Subqueries in expressions
SELECT id, (SELECT max(fee) FROM loans WHERE member = m.id) FROM members m
SELECT (SELECT label FROM nothing), (SELECT 'a'), (SELECT 1 AS one)::text, (SELECT * FROM (VALUES (1)) v)
SELECT ((SELECT 1) + 1), ((SELECT 2)), ((SELECT 3) UNION SELECT 3), ((SELECT 4) LIMIT 1)
SELECT id FROM members m WHERE EXISTS (SELECT FROM loans WHERE member = m.id AND fee > 40)
SELECT id, NOT EXISTS (SELECT 1 FROM visits v WHERE v.member = id), EXISTS (SELECT 1) FROM members
SELECT id, id IN (SELECT member FROM visits), id NOT IN (SELECT member FROM visits) FROM members
SELECT id FROM members WHERE id IN ((SELECT 1), (SELECT 2)) OR id IN ((SELECT 5 UNION SELECT 6))
SELECT id, id > ALL (SELECT member FROM visits), id > SOME (SELECT member FROM visits), id <> ALL (SELECT id FROM nothing) FROM members
SELECT id FROM loans WHERE (id, books) IN (SELECT loan, position FROM items)
SELECT id, (id, member) NOT IN (SELECT loan, book FROM items) FROM loans
SELECT id FROM members WHERE (id, name) = (SELECT id, name FROM members ORDER BY id LIMIT 1)
SELECT id FROM members WHERE (city, id) > (SELECT 'oslo', 3)
SELECT name FROM members WHERE name LIKE ANY (SELECT 'a%' UNION SELECT 'b%')
SELECT id, ARRAY(SELECT id FROM loans WHERE member = m.id ORDER BY id DESC) FROM members m
SELECT ARRAY(SELECT ARRAY[id, 0] FROM members ORDER BY id), (ARRAY(SELECT 7))[1]
SELECT id FROM members WHERE id = ANY (ARRAY(SELECT member FROM visits)) AND id = ANY ((SELECT ARRAY[1, 2])::int[])
SELECT id FROM members m WHERE EXISTS (SELECT FROM loans l WHERE EXISTS (SELECT FROM items WHERE loan = l.id AND book = m.id))
SELECT id, (SELECT n FROM (SELECT count(*) AS n FROM loans WHERE member = m.id) c) FROM members m
SELECT id FROM members m ORDER BY (SELECT sum(fee) FROM loans WHERE member = m.id), id
SELECT id FROM members ORDER BY id LIMIT (SELECT 2) OFFSET (SELECT count(*) FROM nothing)
SELECT id, ARRAY(SELECT id FROM loans ORDER BY id LIMIT m.id) FROM members m
SELECT m.id, l.id FROM members m JOIN loans l ON l.id = (SELECT min(id) FROM loans WHERE member = m.id)

-- Subqueries and groups
SELECT city, (SELECT count(*) FROM members o WHERE o.city = m.city) FROM members m GROUP BY city
SELECT (SELECT max(m.id)) FROM members m
SELECT city, (SELECT count(*) FROM loans WHERE member = max(m.id)) FROM members m GROUP BY city
SELECT id, (SELECT sum(l.id + m.id) FROM loans l) FROM members m
SELECT (SELECT city FROM members WHERE id = l.member), count(*) FROM loans l GROUP BY 1
SELECT (SELECT city FROM members WHERE id = l.member), count(*) FROM loans l GROUP BY (SELECT city FROM members WHERE id = l.member)
SELECT member FROM loans GROUP BY member HAVING sum(fee) > (SELECT avg(fee) * 3 FROM loans)
SELECT sum((SELECT count(*) FROM items WHERE loan = l.id)) FROM loans l

-- Common table expressions
WITH t AS (SELECT member, sum(fee) AS total FROM loans GROUP BY 1) SELECT * FROM t WHERE total > (SELECT avg(total) FROM t)
WITH a (x) AS (SELECT id, name FROM members), b AS MATERIALIZED (SELECT x + 1 AS y FROM a) SELECT * FROM a JOIN b ON x = y
WITH members AS (SELECT id FROM members WHERE id < 3) SELECT * FROM members, public.members p WHERE p.id = 1
WITH t AS (SELECT 1 AS n) SELECT * FROM (WITH t AS (SELECT n + 1 AS n FROM t) SELECT * FROM t) i, t
WITH t (a, b) AS (VALUES (1, 'x')) SELECT t, u.a FROM t, t u
WITH t AS (SELECT 'a') SELECT * FROM t UNION ALL SELECT * FROM t
SELECT id, (WITH own AS (SELECT * FROM loans WHERE member = m.id) SELECT count(*) FROM own a, own b) FROM members m
WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5) SELECT sum(i) FROM n
WITH RECURSIVE n (i) AS (VALUES (1) UNION SELECT (i + 1) % 4 FROM n) SELECT * FROM n
WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n) SELECT * FROM n LIMIT 3
WITH RECURSIVE a AS (SELECT * FROM b), b AS (SELECT NULL UNION SELECT 1) SELECT * FROM a
WITH RECURSIVE p AS (SELECT id, ARRAY[id] AS path FROM members WHERE id = 1 UNION ALL SELECT m.id, path || m.id FROM p JOIN members m ON m.id / 2 = p.id) SELECT * FROM p
WITH RECURSIVE t (s) AS ((SELECT 'a') UNION ALL (WITH u AS (SELECT * FROM t) SELECT s || 'b' FROM u WHERE length(s) < 3)) SELECT * FROM t

-- Set-returning functions in the select list
SELECT id, unnest(tags) FROM books
SELECT generate_series(1, 3), generate_series(1, 2) * 10
SELECT generate_series(1, generate_series(1, 3))
SELECT unnest(tags) AS tag, count(*) FROM books GROUP BY 1
SELECT upper(unnest(tags)), count(*) FROM books GROUP BY unnest(tags)
SELECT city, unnest(array_agg(id)) FROM members GROUP BY city
SELECT DISTINCT unnest(shelves) AS shelf FROM books ORDER BY shelf LIMIT 3
SELECT id, (jsonb_each(details)).* FROM books
SELECT (jsonb_each_text(details)).key, jsonb_each_text(details) FROM books
SELECT (e).key, (t.e).value FROM (SELECT jsonb_each(details) AS e FROM books) t
SELECT id, row_number() OVER (ORDER BY id), generate_series(1, 2) FROM members

-- Parameters
SELECT name FROM members WHERE id = $1 AND joined > $2 -- with 3|2020-01-01
SELECT $1, $2::int + 1, $3 || 'x' -- with a|2|c
SELECT id FROM members WHERE id = ANY ($1) OR name IN ($2, $3) -- with {1,2}|dee3|x
SELECT id FROM members ORDER BY id LIMIT $1 OFFSET $2 -- with 2|1
SELECT id FROM members ORDER BY id OFFSET $2 ROWS FETCH FIRST ($1::integer) ROWS ONLY -- with 2|1
SELECT id FROM loans WHERE fee BETWEEN $1 AND $2 AND ($3::text IS NULL OR state = $3) -- with 1.5|20|open
SELECT coalesce($1, fee), CASE WHEN $2 THEN $3 ELSE due END FROM loans -- with 1.5|true|2024-01-01
SELECT $1 UNION ALL SELECT 1.5 -- with 2
SELECT (id, name) > ($1, $2) FROM members -- with 3|a
