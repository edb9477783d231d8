-- Arithmetic has PostgreSQL's types and scales.
SELECT id, books / 3, books % 3, -books / 3, books / 3.0, books * 1.10, books * weight, fee / books, fee * weight FROM loans;
SELECT id, pages + pages, pages + 1, pages * id, rating * rating, rating * 2, rating + price, price / 3, price % 2 FROM books;
SELECT 1 / 3.0, 10 / 4.0, 1.0 / 3000000, 100000000 / 3.0, 1e20 / 3, 0 / 7.5, 2 ^ 10, 2.0 ^ 10, 2.0 ^ -2, 2 ^ 0.5;
SELECT 0.1 + 0.2, 0.1::float8 + 0.2, 0.1::real + 0.2::real, 0.1::real = 0.1, 1.10 = 1.1, 1e3, 1.5e-3, .5, 5.;
SELECT 2147483647, 2147483648, -2147483648, 9223372036854775807, 9223372036854775808, -9223372036854775808;
SELECT 99999999999999999999999999999999999999 * 99999999999999999999999999999999999999, factorial(40) / 7;
SELECT id, id & 6, id | 8, id # 5, ~id, id << 30, id >> 1, @ -id, |/ id, ||/ 64 FROM loans;
SELECT 'NaN'::numeric > 'Infinity', 'Infinity'::numeric - 'Infinity', 1 / 'Infinity'::numeric, 'NaN'::float8 / 0;
SELECT 2147483647 + id FROM loans; -- fails
SELECT pages * pages FROM books; -- fails
SELECT id / (books - 1) FROM loans; -- fails
SELECT fee / (books - 1) FROM loans; -- fails
SELECT weight / (books - 1) FROM loans; -- fails
SELECT weight * 1e308 FROM loans; -- fails
SELECT 1e100000 * 1e100000; -- fails

-- A cast rounds a numeric away from zero, and a float to even.
SELECT id, fee::int, weight::int, weight::numeric, fee::real, fee::float8, fee::numeric(4, 1), fee::numeric(2, -1) FROM loans;
SELECT id, rating::numeric, rating::float8, rating::text, price::text, is_rare::int, (id % 2)::int::boolean FROM books;
SELECT ' 12 '::int, '1_000'::bigint, '0x1f'::smallint, '1e2'::numeric, '-inf'::real, 1e15::float8, 1e-5::float8;
SELECT fee::numeric(3, 2) FROM loans; -- fails
SELECT (id * 1000)::smallint FROM loans; -- fails
SELECT '1.5'::int; -- fails
SELECT 'NaN'::numeric::int; -- fails

-- Functions.
SELECT id, round(fee), round(fee, 1), round(fee, -1), round(fee, 4), trunc(fee, 1), ceil(fee), floor(-fee), sign(fee) FROM loans;
SELECT id, round(weight), round(weight::numeric, 1), round(id), round(id, 1), trunc(weight), ceil(id / 4), abs(-weight) FROM loans;
SELECT id, sqrt(fee), sqrt(id), ln(fee), log(fee), log(2, fee), exp(fee), power(fee, 2), power(fee, 1.5), power(id, 2) FROM loans;
SELECT id, 1000 * power(1 + 0.05 / 12, id), mod(fee, 2), div(fee, 2), gcd(id, 12), lcm(id, 12) FROM loans;
SELECT id, scale(price), min_scale(price), trim_scale(price), num_nulls(title, pages, rating), num_nonnulls(title, 1) FROM books;
SELECT 2 * 6371 * asin(sqrt(sin(radians(weight) / 2) ^ 2 + cos(radians(weight)) * sin(radians(id) / 2) ^ 2)) FROM loans;
SELECT angle, sind(angle), cosd(angle), tand(angle), degrees(pi()) FROM generate_series(-360, 360, 15) angle;
SELECT width_bucket(fee, 5, 45, 4), width_bucket(weight, 8, 0, 3), width_bucket(id, ARRAY[5, 10, 20]) FROM loans;
SELECT bool_and(random() < 1), bool_and(random(1, 6) BETWEEN 1 AND 6), max(scale(random(0, 1.00))) FROM loans;
SELECT * FROM generate_series(0, 1, 0.25) up, generate_series(5, 1, -2) down;
SELECT * FROM generate_series(2147483646, 2147483647);
SELECT * FROM generate_series(1, 2, 0); -- fails
SELECT ln(fee - 1.35) FROM loans; -- fails
SELECT sqrt(-weight) FROM loans; -- fails

-- Formatting.
SELECT id, to_char(fee * 1000, 'FM999,999,990.00'), to_char(id, '000'), to_char(weight, '990.0%'), to_char(id, 'FM99th') FROM loans;
SELECT to_char(-fee, '999.99PR'), to_char(fee - 20, 'S990D0'), to_char(fee, '9.9'), to_char(id, 'FMRN'), to_char(fee, '9.9EEEE') FROM loans;
SELECT to_number('12,454.8-', '99G999D9S'), to_number('$1,234.56', 'L9,999.99'), to_number('0042', '9999');
SELECT pg_size_pretty(10239::bigint), pg_size_pretty(10240::bigint), pg_size_pretty(sum(id * 100000000)) FROM books;

-- Aggregates.
SELECT state, count(*), count(fee), sum(books), sum(fee), sum(weight), avg(books), avg(fee), avg(weight) FROM loans GROUP BY 1;
SELECT sum(id), sum(pages), sum(rating), sum(price), avg(id), avg(pages), avg(rating), avg(price) FROM books;
SELECT count(*), count(id), sum(id), avg(id), min(label), bool_or(id > 0), stddev(id), corr(id, id) FROM nothing;
SELECT state, round(100.0 * count(*) / sum(count(*)) OVER (), 2), round(avg(fee), 2) FROM loans GROUP BY 1;
SELECT sum(fee) / nullif(sum(books), 0), 100.0 * count(*) FILTER (WHERE state = 'late') / count(*), sum(DISTINCT books) FROM loans;
SELECT sum(9223372036854775807), avg(9223372036854775807), sum(2147483647) FROM loans;
SELECT min(title), max(code), min(price), max(rating), min(tags), max(shelves), max(cover), min(reading), max(closes) FROM books;
SELECT min(lent), max(due), max(opens), max((books, id)), any_value(1) FROM loans;
SELECT bool_and(is_rare), bool_or(is_rare), every(id > 0), bit_and(pages), bit_or(id), bit_xor(id) FROM books;
SELECT state, stddev(books), stddev_pop(fee), variance(fee), var_pop(books), stddev(weight), var_samp(weight) FROM loans GROUP BY 1;
SELECT id, stddev(fee), stddev_pop(fee), var_pop(weight) FROM loans GROUP BY 1;
SELECT corr(fee, books), covar_samp(fee, books), regr_slope(fee, id), regr_intercept(fee, id), regr_r2(fee, books), regr_count(fee, id) FROM loans;
SELECT state, percentile_cont(0.5) WITHIN GROUP (ORDER BY fee), percentile_disc(0.9) WITHIN GROUP (ORDER BY fee DESC) FROM loans GROUP BY 1;
SELECT percentile_cont(ARRAY[0.5, 0.95, 0.99]) WITHIN GROUP (ORDER BY weight), percentile_disc(ARRAY[0, 1]) WITHIN GROUP (ORDER BY due) FROM loans;
SELECT mode() WITHIN GROUP (ORDER BY state), mode() WITHIN GROUP (ORDER BY books DESC) FROM loans;
SELECT id, sum(fee) OVER w, avg(fee) OVER w, avg(weight) OVER w FROM loans WINDOW w AS (ORDER BY id ROWS 2 PRECEDING);
SELECT x, count(*) FROM (VALUES (1.0), (1.00), (1), (2.50), (2.5)) t (y), trim_scale(y) x GROUP BY 1;
SELECT count(DISTINCT x) FROM (VALUES (1.0), (1.00), (1e40), (1e40 + 0.0), ('NaN'), ('NaN')) t (x);
SELECT percentile_cont(2) WITHIN GROUP (ORDER BY fee) FROM loans; -- fails
SELECT sum(state) FROM loans; -- fails
SELECT max(details) FROM books; -- fails
