-- Syntax
SELECT 1 + -- fails
SELECT 1, FROM members -- fails
SELECT * FROM members WHERE -- fails
SELECT * -- fails
SELECT 1abc -- fails
SELECT order FROM members -- fails
SELECT * FROM (SELECT 1 +) t -- fails
SELECT coalesce() -- fails
SELECT () -- fails

-- Names
SELECT * FROM missing -- fails
SELECT missing FROM members -- fails
SELECT m.missing FROM members m -- fails
SELECT members.id FROM members m -- fails
SELECT x.* FROM members -- fails
SELECT other.members.id FROM public.members -- fails
SELECT id FROM members, loans -- fails
SELECT t.id FROM (SELECT id, id FROM members) t -- fails
SELECT * FROM members, members -- fails
SELECT * FROM members m JOIN loans m ON true -- fails
SELECT * FROM members m (a, b, c, d, e) -- fails
SELECT id AS n FROM members WHERE n = 1 -- fails
SELECT * FROM members m, (SELECT m.id) t -- fails
SELECT * FROM members m, loans l JOIN items i ON i.book = m.id -- fails
SELECT * FROM members m RIGHT JOIN LATERAL (SELECT m.id) t ON true -- fails
SELECT m.id FROM (members m JOIN visits ON true) j -- fails
SELECT * FROM members JOIN visits USING (id) -- fails
SELECT * FROM members JOIN loans USING (id, id) -- fails
SELECT * FROM members CROSS JOIN loans JOIN books USING (id) -- fails
SELECT (id).a FROM members -- fails
SELECT (id).* FROM members -- fails
SELECT (m).missing FROM members m -- fails
SELECT missing(1) -- fails
SELECT 1::missing -- fails
SELECT 'a' COLLATE missing -- fails

-- Types
SELECT id + name FROM members -- fails
SELECT id = 'a' FROM members -- fails
SELECT 'a' + 'b' -- fails
SELECT 1 || 2 -- fails
SELECT lower(1) -- fails
SELECT * FROM members WHERE id -- fails
SELECT 1 AND true -- fails
SELECT NOT 'a' -- fails
SELECT CASE WHEN true THEN 1 ELSE false END -- fails
SELECT coalesce(1, true) -- fails
SELECT ARRAY[] -- fails
SELECT ARRAY[1, true] -- fails
SELECT id[1] FROM members -- fails
SELECT tags[true] FROM books -- fails
SELECT 1 = ANY (1) -- fails
SELECT 1 + ANY ('{1}') -- fails
SELECT true::date -- fails
SELECT 1::int4(2) -- fails
SELECT 'a'::varchar(0) -- fails
SELECT 1::numeric(1001) -- fails
SELECT 1 COLLATE "C" -- fails
SELECT 1 IS JSON -- fails
SELECT (1, 2) = (1, 2, 3) -- fails
SELECT * FROM members JOIN (SELECT true AS id) t USING (id) -- fails
SELECT notes FROM books ORDER BY notes -- fails
SELECT DISTINCT notes FROM books -- fails
SELECT notes FROM books GROUP BY notes -- fails
SELECT notes FROM books UNION SELECT notes FROM books -- fails
SELECT make_interval(missing => 1) -- fails
SELECT make_interval(days => 1, 2) -- fails
SELECT make_interval(days => 1, days => 2) -- fails
SELECT concat(VARIADIC 1) -- fails

-- Groups and windows
SELECT name, count(*) FROM members -- fails
SELECT name FROM members GROUP BY city -- fails
SELECT id + 1 FROM members GROUP BY id + 2 -- fails
SELECT book FROM items GROUP BY loan -- fails
SELECT name FROM members GROUP BY ROLLUP (id) -- fails
SELECT name FROM (SELECT * FROM members) m GROUP BY id -- fails
SELECT (SELECT m.name) FROM members m GROUP BY city -- fails
SELECT city FROM members GROUP BY city HAVING id > 1 -- fails
SELECT city FROM members GROUP BY city ORDER BY id -- fails
SELECT rank() OVER (ORDER BY id) FROM members GROUP BY city -- fails
SELECT * FROM members WHERE count(*) > 1 -- fails
SELECT * FROM members m WHERE (SELECT max(m.id)) > 1 -- fails
SELECT * FROM members m JOIN loans l ON max(l.id) = 1 -- fails
SELECT count(*) FROM members GROUP BY 1 -- fails
SELECT max(count(*)) FROM members -- fails
SELECT count(*) FILTER (WHERE max(id) > 1) FROM members -- fails
SELECT grouping(id) FROM members GROUP BY city -- fails
SELECT lower(DISTINCT name) FROM members -- fails
SELECT lower(name) OVER () FROM members -- fails
SELECT rank() FROM members -- fails
SELECT percentile_cont(0.5, 1.5) FROM members -- fails
SELECT percentile_cont(id) WITHIN GROUP (ORDER BY id) FROM members -- fails
SELECT array_agg(DISTINCT id ORDER BY name) FROM members -- fails
SELECT * FROM members WHERE rank() OVER () = 1 -- fails
SELECT sum(rank() OVER ()) FROM members -- fails
SELECT sum(rank() OVER ()) OVER () FROM members -- fails
SELECT rank() OVER w FROM members -- fails
SELECT rank() OVER (w ORDER BY id) FROM members WINDOW w AS (ORDER BY name) -- fails
SELECT count(*) OVER (ROWS BETWEEN CURRENT ROW AND 1 PRECEDING) FROM members -- fails
SELECT count(*) OVER (ROWS id PRECEDING) FROM members -- fails
SELECT count(*) OVER (RANGE 1 PRECEDING) FROM members -- fails
SELECT count(*) OVER (GROUPS 1 PRECEDING) FROM members -- fails
SELECT count(*) OVER (ORDER BY name RANGE 1 PRECEDING) FROM members -- fails

-- Order and limits
SELECT id FROM members ORDER BY 2 -- fails
SELECT id FROM members ORDER BY 'a' -- fails
SELECT id FROM members GROUP BY 0 -- fails
SELECT id AS a, name AS a FROM members ORDER BY a -- fails
SELECT DISTINCT city FROM members ORDER BY id -- fails
SELECT DISTINCT ON (city) id FROM members ORDER BY id -- fails
SELECT id FROM members LIMIT id -- fails
SELECT id FROM members LIMIT true -- fails
SELECT id FROM members FETCH FIRST 1 ROW WITH TIES -- fails

-- Subqueries and sets
SELECT (SELECT 1, 2) -- fails
SELECT 1 IN (SELECT 1, 2) -- fails
SELECT (1, 2) IN (SELECT 1) -- fails
SELECT 1 UNION SELECT 1, 2 -- fails
SELECT 1 UNION SELECT true -- fails
SELECT 1 UNION SELECT 'a' -- fails
SELECT NULL UNION SELECT NULL UNION SELECT 1 -- fails
VALUES (1), (1, 2) -- fails
VALUES (count(*)) -- fails
SELECT * FROM books WHERE unnest(tags) = 'a' -- fails
SELECT count(unnest(tags)) FROM books -- fails
SELECT CASE WHEN true THEN unnest(tags) END FROM books -- fails
SELECT * FROM generate_series(1, generate_series(1, 2)) -- fails
SELECT * FROM json_to_record('{}') -- fails
SELECT * FROM generate_series(1, 2) g (a int) -- fails
WITH t AS (SELECT 1), t AS (SELECT 2) SELECT 1 -- fails
WITH t AS (SELECT * FROM t) SELECT 1 -- fails
WITH RECURSIVE t AS (SELECT * FROM t) SELECT 1 -- fails
WITH RECURSIVE t (n) AS (SELECT n FROM t UNION SELECT 1) SELECT 1 -- fails
WITH RECURSIVE t (n) AS (SELECT 1 UNION SELECT a.n FROM t a, t b) SELECT 1 -- fails
WITH RECURSIVE t (n) AS (SELECT 1 UNION SELECT (SELECT n FROM t)) SELECT 1 -- fails
WITH RECURSIVE t (n) AS (SELECT 1 UNION SELECT max(n) FROM t) SELECT 1 -- fails
WITH RECURSIVE t (n) AS (SELECT 1 UNION SELECT n FROM members LEFT JOIN t ON true) SELECT 1 -- fails
WITH RECURSIVE t (n) AS (SELECT 1 UNION SELECT n + 0.5 FROM t) SELECT 1 -- fails
SELECT 'a' 'b' -- fails
SELECT id AS 'b' FROM members -- fails
