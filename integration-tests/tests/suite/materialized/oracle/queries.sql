-- One query per line. The order of the rows counts if the outermost query has ORDER BY.

-- Conditional expressions
SELECT sum(CASE WHEN state = 'open' THEN 0 ELSE fee END) FROM loans;
SELECT sum(CASE WHEN state = 'open' THEN fee ELSE 0 END) FROM loans;
SELECT id, CASE WHEN state = 'late' THEN books ELSE 0 END FROM loans;
SELECT id, CASE state WHEN 'late' THEN 1 WHEN 'open' THEN fee END * 2 FROM loans;
SELECT id, CASE WHEN id < 9 THEN 0 ELSE weight END + books FROM loans;
SELECT id, sum(CASE WHEN id < 3 THEN 0 ELSE fee END) OVER (ORDER BY id) FROM loans;
SELECT sum(coalesce(fee, 0)), sum(greatest(10, fee)), sum(least(books, fee)), sum(nullif(fee, 27)) FROM loans;
SELECT sum(x) FROM (SELECT 0 AS x UNION ALL SELECT fee FROM loans) t;
SELECT x + 1 FROM (SELECT books AS x FROM loans UNION SELECT weight FROM loans) t;
SELECT books FROM loans UNION ALL SELECT fee FROM loans;
SELECT sum(x) FROM (VALUES (1), (2.5)) t (x);
SELECT count(*) FILTER (WHERE state = 'late') * 100.0 / count(*) FROM loans;

-- Numbers
SELECT avg(books), round(avg(fee), 4), avg(weight) FROM loans;
SELECT state, round(avg(fee), 2), min(fee), max(weight) FROM loans GROUP BY state;
SELECT id, books / 2, -id % 5, fee / books, fee * fee, fee % 2 FROM loans;
SELECT id, fee::int, (-fee)::bigint, (weight + 0.1)::int FROM loans;
SELECT id, round(fee), round(fee, 1) FROM loans;
SELECT id, floor(fee), ceil(fee), abs(-fee), sign(fee - 10) FROM loans;
SELECT id, power(books, 2), sqrt(weight), ln(weight), exp(books) FROM loans;
SELECT id, log(weight), log(2, 8) FROM loans;
SELECT id, books ^ 3 FROM loans;
SELECT id, id & 6, id | 8, id << 2 FROM loans;
SELECT stddev(weight ORDER BY id), var_pop(books), corr(weight, books ORDER BY id) FROM loans;
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY id) FROM loans;
SELECT percentile_cont(0.25) WITHIN GROUP (ORDER BY fee DESC) FROM loans;
SELECT id FROM loans WHERE books > 2.5 AND fee <> 2.7 AND weight >= 1.25;
SELECT id FROM loans WHERE id > '9';
SELECT 1 / (books - 1) FROM loans; -- fails
SELECT state::int FROM loans; -- fails
SELECT nothing FROM loans; -- fails

-- Intervals
SELECT count(*) FROM loans WHERE now() - lent > interval '30 days';
SELECT id FROM loans WHERE returned - lent < interval '1 week';
SELECT id FROM loans WHERE returned - lent >= interval '1 month';
SELECT id FROM loans WHERE returned - lent > '36 hours';
SELECT id FROM loans WHERE returned - lent BETWEEN interval '20 hours' AND interval '3 days';
SELECT id FROM loans WHERE opens - timestamp '2024-03-01 21:30:00' IN (interval '48 hours', interval '1 month');
SELECT interval '1 day' = interval '24 hours', interval '25 hours' > interval '1 day';
SELECT sum(opens - date_trunc('day', opens)), extract(hour FROM sum(opens - date_trunc('day', opens))) FROM loans;
SELECT extract(epoch FROM min(least(returned - lent, interval '48 hours'))) FROM loans WHERE id > 1;
SELECT id, extract(day FROM returned - lent), extract(hour FROM returned - lent) FROM loans;
SELECT id, extract(epoch FROM returned - lent) FROM loans;
SELECT min(returned - lent), extract(epoch FROM max(returned - lent)) FROM loans;
SELECT round(extract(epoch FROM avg(returned - lent))::numeric, 3) FROM loans;
SELECT member FROM loans GROUP BY member HAVING avg(returned - lent) > interval '16 days';
SELECT id FROM loans ORDER BY returned - lent DESC;
SELECT x FROM (VALUES (interval '1 day'), (interval '30 hours'), (interval '1 month'), (interval '40 days')) t (x) ORDER BY x;
SELECT id, extract(epoch FROM greatest(returned - lent, interval '5 days')) FROM loans;
SELECT id, coalesce(returned - lent, interval '0 days') > interval '100 hours' FROM loans;
SELECT id, due - date '2024-01-01', due + 7, due + interval '1 month' FROM loans;

-- Strings
SELECT id, upper(name), length(name), left(name, 2), substring(name FROM 2 FOR 2), position('a' IN name) FROM members;
SELECT id, name || '/' || city, concat(name, city), concat_ws('-', name, city), name || id FROM members;
SELECT id, lpad(name, 6, '*'), replace(name, 'e', 'E'), split_part(name, 'e', 1), initcap(name), md5(name) FROM members;
SELECT id, trim(BOTH 'a' FROM name), regexp_replace(name, '[a-e]', '_'), regexp_replace(name, '[a-e]', '_', 'g') FROM members;
SELECT id FROM members WHERE name LIKE '_d%' OR name ILIKE 'BO%' OR name ~ '^c.[0-9]';
SELECT city, string_agg(name, ',' ORDER BY id), array_agg(id ORDER BY id DESC) FROM members GROUP BY city;
SELECT id, fee::text, due::text, (id > 3)::text FROM loans;

-- Sorting, grouping and windows
SELECT DISTINCT state FROM loans ORDER BY state LIMIT 100;
SELECT DISTINCT member FROM loans ORDER BY member DESC LIMIT 3;
SELECT member FROM loans GROUP BY member ORDER BY member LIMIT 5;
SELECT member, max(fee) FROM loans GROUP BY member ORDER BY 2 DESC NULLS LAST LIMIT 3;
SELECT * FROM (SELECT id, weight FROM loans ORDER BY weight DESC) t LIMIT 3;
WITH heavy AS (SELECT id FROM loans ORDER BY weight DESC) SELECT * FROM heavy LIMIT 3;
SELECT id FROM loans ORDER BY fee DESC LIMIT 4 OFFSET 1;
SELECT id FROM loans ORDER BY id OFFSET 5 ROWS FETCH NEXT 5 ROWS ONLY;
SELECT DISTINCT ON (member) member, id FROM loans ORDER BY member, lent DESC;
SELECT state, books, count(*) FROM loans GROUP BY ROLLUP (state, books);
SELECT books * 2, count(*) FROM loans GROUP BY CUBE (books * 2);
SELECT count(DISTINCT member), count(member), bool_or(fee > 40) FROM loans;
SELECT sum(fee), count(*), max(state) FROM loans WHERE id < 0;
SELECT id, rank() OVER (PARTITION BY state ORDER BY books), lag(fee) OVER (ORDER BY id), ntile(5) OVER (ORDER BY id) FROM loans;
SELECT id, sum(fee) OVER (ORDER BY books), avg(weight) OVER (ORDER BY id ROWS 2 PRECEDING) FROM loans;
SELECT id FROM loans WHERE member IS DISTINCT FROM 3 AND state = 'late';

-- Joins, subqueries and set operations
SELECT m.name, count(l.id) FROM members m LEFT JOIN loans l ON l.member = m.id GROUP BY m.name;
SELECT m.id, l.id FROM members m FULL JOIN loans l ON l.member = m.id AND l.books = 1;
SELECT coalesce(m.id, l.id) AS id, m.id AS own, name FROM members m FULL JOIN loans l USING (id) ORDER BY id;
SELECT id, (SELECT count(*) FROM loans WHERE member = m.id) AS n FROM members m;
SELECT id FROM members m WHERE NOT EXISTS (SELECT 1 FROM loans WHERE member = m.id);
SELECT EXISTS (SELECT 1 FROM loans WHERE member = 3);
SELECT id FROM members WHERE id NOT IN (SELECT member FROM loans);
SELECT id FROM members WHERE id = 1 OR id NOT IN (SELECT member FROM loans);
SELECT id FROM members m WHERE 3 NOT IN (SELECT member FROM loans WHERE id = m.id);
SELECT id FROM members m WHERE id NOT IN (SELECT member FROM loans WHERE id > 4 * m.id);
SELECT id FROM loans l WHERE member NOT IN (SELECT member FROM loans WHERE state = l.state AND books > l.books);
SELECT id FROM loans l WHERE id = 1 OR NOT (member IN (SELECT member FROM loans WHERE books = l.books AND id < 9));
SELECT id FROM loans WHERE (member IN (SELECT id FROM members)) IS NULL;
SELECT id, id IN (SELECT member FROM loans) FROM members;
SELECT id FROM loans WHERE member IN (SELECT member FROM loans WHERE fee > 45);
SELECT id FROM loans WHERE member = ANY (SELECT member FROM loans WHERE fee > 45);
SELECT id FROM loans WHERE weight >= ALL (SELECT weight FROM loans);
SELECT id FROM loans WHERE fee >= ALL (SELECT fee FROM loans);
SELECT id FROM loans l WHERE weight >= ALL (SELECT weight FROM loans WHERE state = l.state);
SELECT id FROM loans WHERE fee > (SELECT avg(fee) FROM loans);
SELECT id, (SELECT sum(id) / 7 FROM loans) FROM members;
SELECT member FROM loans EXCEPT SELECT id FROM members;
WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5) SELECT sum(i) FROM n;
WITH m AS MATERIALIZED (SELECT sum(id * 2) AS total FROM loans) SELECT a.total + b.total FROM m a, m b;
