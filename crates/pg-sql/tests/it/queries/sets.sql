-- Set operations treat NULL as a value.
SELECT member FROM visits UNION SELECT member FROM loans
SELECT member, branch FROM visits UNION ALL SELECT id, city FROM members UNION ALL SELECT id, label FROM nothing
SELECT member FROM visits INTERSECT SELECT member FROM loans
SELECT member FROM visits INTERSECT ALL SELECT member FROM loans
SELECT member FROM loans EXCEPT SELECT member FROM visits
SELECT member FROM visits EXCEPT ALL SELECT member FROM loans
TABLE visits EXCEPT ALL SELECT DISTINCT * FROM visits
SELECT id FROM nothing EXCEPT SELECT id FROM members
SELECT id FROM members UNION SELECT book FROM items INTERSECT SELECT books FROM loans ORDER BY 1 DESC LIMIT 4
SELECT count(*) FROM (SELECT 1.0 UNION SELECT 1.00 UNION SELECT 1) s
SELECT count(*) FROM (SELECT interval '1 day' UNION SELECT '24 hours') s
SELECT count(*) FROM (SELECT 0::float8 UNION SELECT '-0' UNION SELECT 'NaN' UNION SELECT 'NaN') s
SELECT count(*) FROM (SELECT FROM members UNION SELECT FROM loans) s
SELECT count(*) FROM (SELECT FROM loans EXCEPT ALL SELECT FROM members) s
SELECT * FROM (SELECT 'member' kind, id FROM members UNION ALL SELECT 'loan', id FROM loans) s WHERE kind = 'loan' AND id < 4
SELECT b FROM (SELECT id a, id b FROM members UNION ALL SELECT member, books FROM loans) s WHERE a = 2

-- Membership in a list or in a subquery is NULL if a NULL might match.
SELECT id, member IN (1, 2, 3, 4, 5, 6, 8, 9), member NOT IN (1, 2, 3, 4, 5, 6, 8, NULL), member = ANY ('{}'), member = ANY (NULL::int[]) FROM loans
SELECT id, price IN (7.3, 14.510, 29, 1, 2, 3, 4, 5), code IN ('c1', 'c2  ', 'a', 'b', 'c', 'd', 'e', 'f') FROM books
SELECT id, member IN (SELECT member FROM visits), member NOT IN (SELECT id FROM members), member IN (SELECT id FROM nothing) FROM loans
SELECT id, (member, books) IN (SELECT member, minutes - 29 FROM visits), (member, books) NOT IN (SELECT id, id FROM members) FROM loans
SELECT id, member > ALL (SELECT member FROM visits), member < ANY (SELECT member FROM visits), member > ALL (SELECT id FROM nothing) FROM loans
SELECT id, id IN (SELECT book FROM items WHERE position = b.id % 3) FROM books b

-- Recursion.
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 20) SELECT sum(n) FROM r
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT * FROM r LIMIT 5
WITH RECURSIVE r(n) AS (VALUES (1), (1) UNION SELECT n * 3 % 7 FROM r) TABLE r
WITH RECURSIVE r AS (SELECT id, member, ARRAY[id] path FROM loans WHERE id > 30 UNION ALL SELECT l.id, l.member, path || l.id FROM r JOIN loans l ON l.id = r.member WHERE l.id <> ALL (path)) TABLE r
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL (WITH w AS (TABLE r) SELECT a.n + b.n FROM w a, w b WHERE a.n < 50 AND a.n IN (TABLE w))) TABLE r
SELECT id, (WITH RECURSIVE r(n) AS (SELECT id UNION ALL SELECT n / 2 FROM r WHERE n > 1) SELECT array_agg(n) FROM r) FROM members
SELECT id, (WITH w AS (SELECT books FROM loans WHERE member = m.id) SELECT (SELECT max(books) FROM w) - (SELECT min(books) FROM w)) FROM members m
WITH w AS (SELECT 1 / 0 FROM members) SELECT 1
