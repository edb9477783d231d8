-- Keys
SELECT state, count(*), sum(fee) FROM loans GROUP BY state
SELECT books % 2 AS parity, state, count(*) FROM loans GROUP BY parity, 2
SELECT (books + 1) * 2, upper(l.state) FROM loans l GROUP BY l.books + 1, state
SELECT books / 2 AS books, count(*) FROM loans GROUP BY books
SELECT state IN ('open', 'late'), CASE books + 1 WHEN 2 THEN 'a' END, count(*) FROM loans GROUP BY loans.state IN ('open', 'late'), CASE loans.books + 1 WHEN 2 THEN 'a' END
SELECT nullif(books + 1, 2) || 'x', books + 1 BETWEEN 2 AND 3 FROM loans GROUP BY books + 1
SELECT 'all' AS label, NULL, count(*) FROM loans GROUP BY 1, 2
SELECT state, books, count(*) FROM loans GROUP BY (state, books)
SELECT m.*, count(l.id) FROM members m LEFT JOIN loans l ON l.member = m.id GROUP BY m.id
SELECT to_jsonb(m), count(*) FROM visits LEFT JOIN members m ON m.id = member GROUP BY m.id
SELECT notes, count(*) FROM books GROUP BY id
SELECT book FROM items GROUP BY position, loan
SELECT m::text FROM members m GROUP BY m
SELECT title::text, fee::numeric FROM books, loans GROUP BY title, fee
SELECT count(*) FROM nothing
SELECT count(*) FROM nothing GROUP BY label
SELECT 1 FROM loans HAVING true
SELECT 1 FROM loans ORDER BY count(*)
SELECT state FROM loans GROUP BY state HAVING min(fee) > 2 AND state <> 'done' ORDER BY max(fee)
SELECT sum(books * 1.0), sum(books * 1.00) FROM loans

-- Grouping sets
SELECT state, books, count(*), grouping(state, books) FROM loans GROUP BY ROLLUP (state, books)
SELECT state, books, sum(fee), grouping(books) FROM loans GROUP BY CUBE (state, books) HAVING grouping(state) = 0
SELECT state, books, member, count(*) FROM loans GROUP BY GROUPING SETS ((state, books), member, (), ROLLUP (state))
SELECT state, books, member, count(*) FROM loans GROUP BY state, ROLLUP ((books, member)), ()
SELECT upper(state) AS s, 1, count(*) FROM loans GROUP BY ROLLUP (s) ORDER BY grouping(upper(state)), 1
SELECT count(*) FROM nothing GROUP BY GROUPING SETS ((), (), label)
SELECT state, count(state), grouping(state) FROM loans GROUP BY ROLLUP (1)
SELECT a, b FROM (SELECT city AS a, city AS b FROM members) m GROUP BY ROLLUP (a), b
SELECT nullif(city, 'oslo'), CASE city WHEN 'oslo' THEN 1 END FROM members GROUP BY GROUPING SETS (city = 'oslo', city)

-- Aggregates
SELECT count(*) FILTER (WHERE fee > 20), count(DISTINCT state), sum(ALL books) FROM loans
SELECT string_agg(name, ', ' ORDER BY city DESC NULLS LAST, id), array_agg(DISTINCT city ORDER BY city) FROM members
SELECT string_agg(DISTINCT title, ',' ORDER BY title) FROM books
SELECT count(DISTINCT (state, books)) FROM loans
SELECT state, percentile_cont(0.5) WITHIN GROUP (ORDER BY fee), mode() WITHIN GROUP (ORDER BY books DESC) FROM loans GROUP BY 1
SELECT books, percentile_disc(books / 4.0) WITHIN GROUP (ORDER BY due) FILTER (WHERE id > 3) FROM loans GROUP BY books
SELECT percentile_cont(ARRAY[0.25, 0.75]) WITHIN GROUP (ORDER BY weight) FROM loans
SELECT max('a'), count('a'), count(NULL)

-- Windows
SELECT id, rank() OVER (ORDER BY books), sum(fee) OVER (PARTITION BY state ORDER BY id), count(*) OVER () FROM loans
SELECT id, lag(fee) OVER w, lead(fee, 2, 0) OVER w, sum(fee) OVER (w ROWS 1 PRECEDING) FROM loans WINDOW p AS (PARTITION BY state), w AS (p ORDER BY id)
SELECT state, sum(sum(fee)) OVER (ORDER BY state), rank() OVER (ORDER BY count(*), max(id)) FROM loans GROUP BY state
SELECT id, count(*) FILTER (WHERE books > 1) OVER (ORDER BY id ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING EXCLUDE NO OTHERS) FROM loans
SELECT id, count(*) OVER (ORDER BY books GROUPS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING) FROM loans
SELECT id, count(*) OVER (ORDER BY member RANGE BETWEEN 2 PRECEDING AND 1 FOLLOWING), count(*) OVER (ORDER BY member DESC RANGE 2 PRECEDING) FROM loans
SELECT id, count(*) OVER (ORDER BY fee RANGE 2.7 PRECEDING), count(*) OVER (ORDER BY weight RANGE BETWEEN CURRENT ROW AND 1 FOLLOWING) FROM loans
SELECT id, count(*) OVER (ORDER BY due RANGE '3 days' PRECEDING), count(*) OVER (ORDER BY lent RANGE INTERVAL '1' DAY PRECEDING), count(*) OVER (ORDER BY opens RANGE '2 days'::interval PRECEDING) FROM loans
SELECT id, count(*) OVER (ORDER BY closes RANGE BETWEEN CURRENT ROW AND '5 hours' FOLLOWING), count(*) OVER (ORDER BY id RANGE 9223372036854775807 PRECEDING) FROM books
SELECT id, sum(id) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING EXCLUDE CURRENT ROW), count(*) OVER (ROWS CURRENT ROW EXCLUDE CURRENT ROW) FROM members
SELECT id, sum(id) OVER (w GROUPS 1 PRECEDING EXCLUDE GROUP), sum(id) OVER (w RANGE BETWEEN UNBOUNDED PRECEDING AND 1 FOLLOWING EXCLUDE TIES) FROM loans WINDOW w AS (ORDER BY books)
SELECT id, first_value(books) OVER w, last_value(books) OVER w, nth_value(books, 2) OVER w FROM loans WINDOW w AS (ORDER BY books GROUPS BETWEEN CURRENT ROW AND 1 FOLLOWING EXCLUDE TIES)
SELECT id FROM members ORDER BY row_number() OVER (ORDER BY name DESC)
SELECT sum(id) OVER (name ORDER BY id) FROM members WINDOW name AS ()

-- DISTINCT, ORDER BY and limits
SELECT DISTINCT state, books % 2 FROM loans ORDER BY books % 2, loans.state
SELECT DISTINCT 'a', NULL FROM loans
SELECT DISTINCT ON (member) member, id FROM loans ORDER BY member, fee DESC
SELECT DISTINCT ON (books, state) id FROM loans ORDER BY state, books, id
SELECT DISTINCT ON (1) state FROM loans
SELECT DISTINCT count(*) OVER (PARTITION BY state) FROM loans ORDER BY count(*) OVER (PARTITION BY state)
SELECT -id AS id FROM members ORDER BY id
SELECT -id AS id FROM members ORDER BY id + 0
SELECT -id AS id, id AS other FROM members ORDER BY members.id
SELECT id, id FROM members ORDER BY id DESC
SELECT city, id FROM members ORDER BY city NULLS FIRST, 2 USING >
SELECT id FROM members ORDER BY (city, name) DESC
SELECT id FROM members ORDER BY name COLLATE "C" LIMIT ALL OFFSET 6
SELECT id FROM members ORDER BY id LIMIT NULL OFFSET NULL
SELECT id FROM members ORDER BY id OFFSET 1 LIMIT 2.4
SELECT id FROM members ORDER BY id FETCH FIRST ROW ONLY
SELECT books FROM loans ORDER BY books OFFSET 2 ROWS FETCH NEXT 3 ROWS WITH TIES
SELECT state, rank(20) WITHIN GROUP (ORDER BY fee), dense_rank(3) WITHIN GROUP (ORDER BY books DESC), percent_rank(5) WITHIN GROUP (ORDER BY member NULLS FIRST), cume_dist(2) WITHIN GROUP (ORDER BY books) FROM loans GROUP BY state
SELECT books, rank(books, 'late') WITHIN GROUP (ORDER BY member DESC, state), rank(NULL) WITHIN GROUP (ORDER BY member) FILTER (WHERE id > 9) FROM loans GROUP BY books
SELECT rank(1) WITHIN GROUP (ORDER BY id), dense_rank(1) WITHIN GROUP (ORDER BY id), percent_rank(1) WITHIN GROUP (ORDER BY id), cume_dist(1) WITHIN GROUP (ORDER BY id) FROM nothing
SELECT rank(1, 2) WITHIN GROUP (ORDER BY id) FROM loans -- fails
SELECT rank(books) WITHIN GROUP (ORDER BY id) FROM loans -- fails
