-- Ranks.
SELECT id, row_number() OVER (ORDER BY id DESC), rank() OVER (ORDER BY books), dense_rank() OVER (ORDER BY member) FROM loans
SELECT id, percent_rank() OVER w, cume_dist() OVER w FROM loans WINDOW w AS (PARTITION BY member ORDER BY books DESC)
SELECT id, rank() OVER (), dense_rank() OVER (), percent_rank() OVER (), cume_dist() OVER () FROM members
SELECT id, ntile(5) OVER (ORDER BY id), ntile(100) OVER (ORDER BY id), ntile(NULL) OVER (ORDER BY id) FROM loans
SELECT ntile(0) OVER () FROM loans -- fails
SELECT id, rank() OVER (ORDER BY member NULLS FIRST, state DESC) FROM loans
SELECT * FROM (SELECT member, id, row_number() OVER (PARTITION BY member ORDER BY lent DESC) n FROM loans) s WHERE n <= 2
SELECT * FROM (SELECT member, id, count(*) OVER (PARTITION BY member) FROM loans) s WHERE member = 3 AND id > 5
SELECT state, sum(fee), rank() OVER (ORDER BY sum(fee) DESC), round(100 * sum(fee) / sum(sum(fee)) OVER (), 1) FROM loans GROUP BY state
SELECT row_number() OVER (), count(*) OVER () FROM nothing
SELECT id, count(*) OVER () FROM loans ORDER BY id LIMIT 3 OFFSET 2
SELECT DISTINCT state, max(fee) OVER (PARTITION BY state) FROM loans

-- Other rows.
SELECT id, lag(fee) OVER w, lead(fee, 2) OVER w, lag(fee, -1, 0) OVER w, lead(fee, 0) OVER w FROM loans WINDOW w AS (PARTITION BY state ORDER BY id)
SELECT id, lag(id, books, -id) OVER w, lead(id, member) OVER w, lag(id, 2147483647) OVER w FROM loans WINDOW w AS (ORDER BY id)
SELECT id, lent - lag(lent) OVER (PARTITION BY member ORDER BY lent) FROM loans
SELECT id, first_value(title) OVER w, last_value(title) OVER w, nth_value(title, 3) OVER w FROM books WINDOW w AS (ORDER BY id)
SELECT id, first_value(id) OVER w, last_value(id) OVER w, nth_value(id, 2) OVER w FROM members WINDOW w AS (ORDER BY id ROWS BETWEEN 2 FOLLOWING AND 4 FOLLOWING)
SELECT id, last_value(books) OVER (ORDER BY books), nth_value(id, books) OVER (ORDER BY id) FROM loans
SELECT nth_value(id, 0) OVER () FROM loans -- fails

-- Frames of rows and of groups.
SELECT id, sum(fee) OVER (ORDER BY id), sum(fee) OVER (ORDER BY books), avg(books) OVER (PARTITION BY state) FROM loans
SELECT id, avg(fee) OVER (ORDER BY id ROWS 2 PRECEDING), min(fee) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING) FROM loans
SELECT id, array_agg(id) OVER (ORDER BY id ROWS BETWEEN 3 PRECEDING AND 2 PRECEDING), count(*) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND 2 PRECEDING) FROM members
SELECT id, string_agg(name, ',') OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING), json_agg(id) OVER (ORDER BY id) FROM members
SELECT id, count(*) OVER (ORDER BY id ROWS BETWEEN 3 FOLLOWING AND 1 FOLLOWING), sum(id) OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) FROM members
SELECT id, count(*) OVER (ORDER BY id ROWS BETWEEN 1000000000000 PRECEDING AND 1000000000000 FOLLOWING) FROM members
SELECT id, sum(id) OVER (ORDER BY member GROUPS BETWEEN 1 PRECEDING AND 2 FOLLOWING), count(*) OVER (ORDER BY member GROUPS BETWEEN 3 PRECEDING AND 2 PRECEDING) FROM loans
SELECT id, count(*) FILTER (WHERE state = 'late') OVER (ORDER BY id), sum(10 / (books - 1)) FILTER (WHERE books > 1) OVER () FROM loans
SELECT id, sum(id) OVER (ORDER BY id ROWS $1 PRECEDING) FROM members -- with 2
SELECT sum(id) OVER (ORDER BY id ROWS -1 PRECEDING) FROM members -- fails
SELECT sum(id) OVER (ORDER BY id ROWS BETWEEN CURRENT ROW AND NULL FOLLOWING) FROM members -- fails

-- Frames of values.
SELECT id, count(*) OVER (ORDER BY member RANGE BETWEEN 1 PRECEDING AND 2 FOLLOWING), count(*) OVER (ORDER BY member DESC RANGE 2 PRECEDING) FROM loans
SELECT id, count(*) OVER (ORDER BY member NULLS FIRST RANGE BETWEEN 5 PRECEDING AND 2 PRECEDING), count(*) OVER (ORDER BY member DESC NULLS LAST RANGE BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING) FROM loans
SELECT id, sum(fee) OVER (ORDER BY lent RANGE interval '1 day' PRECEDING), count(*) OVER (ORDER BY due RANGE BETWEEN '2 days' PRECEDING AND '36 hours' FOLLOWING) FROM loans
SELECT id, count(*) OVER (ORDER BY fee RANGE 2.7 PRECEDING), count(*) OVER (ORDER BY weight RANGE BETWEEN 0.5 PRECEDING AND 0.25 FOLLOWING) FROM loans
SELECT id, count(*) OVER (ORDER BY reading RANGE '1 day' PRECEDING), count(*) OVER (ORDER BY pages RANGE 80 PRECEDING) FROM books
SELECT id, count(*) OVER (ORDER BY closes RANGE BETWEEN '1 hour' PRECEDING AND '5 hours' FOLLOWING) FROM books
SELECT x, count(*) OVER (ORDER BY x RANGE BETWEEN 5 PRECEDING AND 5 FOLLOWING) FROM unnest('{-9223372036854775807,0,9223372036854775806,9223372036854775807,NULL}'::bigint[]) x
SELECT x, count(*) OVER (ORDER BY x DESC RANGE BETWEEN 5 PRECEDING AND 1 PRECEDING) FROM unnest('{-2147483648,0,2147483646,2147483647}'::int[]) x
SELECT x, count(*) OVER (ORDER BY x RANGE BETWEEN 1 PRECEDING AND 1 FOLLOWING), count(*) OVER (ORDER BY x RANGE BETWEEN 'inf' PRECEDING AND 'inf' FOLLOWING) FROM unnest('{-inf,0,1,inf,NaN,NULL}'::float8[]) x
SELECT x, count(*) OVER (ORDER BY x RANGE BETWEEN 'inf' PRECEDING AND 'inf' FOLLOWING), count(*) OVER (ORDER BY x RANGE BETWEEN 'inf' PRECEDING AND 'inf' PRECEDING) FROM unnest('{-inf,0,1,inf,NaN,NULL}'::numeric[]) x
SELECT x, count(*) OVER (ORDER BY x RANGE '1 month' PRECEDING) FROM generate_series(timestamp '2023-02-27', '2023-04-02', '17 hours') x
SELECT count(*) OVER (ORDER BY id RANGE -1 PRECEDING) FROM members -- fails
SELECT count(*) OVER (ORDER BY lent RANGE '-1 day' PRECEDING) FROM loans -- fails
SELECT count(*) OVER (ORDER BY weight RANGE 'NaN' PRECEDING) FROM loans -- fails

-- Windows that are evaluated repeatedly.
SELECT m.id, s.* FROM members m, LATERAL (SELECT id, sum(books) OVER (ORDER BY id ROWS m.id PRECEDING) FROM loans WHERE member = m.id) s
SELECT min(id), max(id) FROM (SELECT id, id - row_number() OVER (ORDER BY id) island FROM loans WHERE state <> 'late') s GROUP BY island

-- A sum has the greatest scale of the values that are still in its frame.
SELECT id, sum(price) OVER w, avg(price) OVER w, sum(pages) OVER w, sum(id) OVER w, count(pages) OVER w FROM books WINDOW w AS (ORDER BY id ROWS 2 PRECEDING)
SELECT n, sum(x) OVER (ORDER BY n ROWS 2 PRECEDING) FROM unnest('{1.000,NULL,NULL,2,NaN,3.5,inf,1,1,1e3,NULL,NULL,NULL,0}'::numeric[]) WITH ORDINALITY s(x, n)
SELECT sum(s), sum(c) FROM (SELECT sum(i) OVER w s, count(*) OVER w c FROM generate_series(1, 20000) i WINDOW w AS (ORDER BY i ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING)) s
