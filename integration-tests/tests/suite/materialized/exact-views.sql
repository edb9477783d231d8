-- Like views.sql, but the rows must have the same text, with every digit.
SELECT sum(price / 1e9 / 7) AS small, sum(votes * 1e9 / 7) AS large, avg(-price / 3), min(price / 7), max(-price / 7) FROM reviews
SELECT shop, stddev(price / 7), var_pop(votes), stddev_samp(stars), variance(DISTINCT stars), sum(DISTINCT stars / 3.0) FROM reviews GROUP BY shop
SELECT id, third * 3 AS whole, third::text AS written FROM (SELECT id, price / 3e12 AS third FROM reviews) t WHERE third > 0
SELECT round(ratio, 3) AS ratio, count(*) FROM (SELECT round(stars, id) / 1 + round(0, id * 5) AS ratio FROM reviews) t GROUP BY ratio
SELECT price / 3 AS third, shop, count(*) FROM reviews GROUP BY ROLLUP (price / 3, shop)
SELECT count(DISTINCT round(stars, id)), count(DISTINCT (stars / 3.0)::text) AS texts FROM reviews
SELECT id, rank() OVER (ORDER BY round(stars - 3, id)), count(*) OVER (PARTITION BY round(stars, id)) FROM reviews
SELECT id, sum(price / 7) OVER (ORDER BY id), lag(price / 7, 1, 0) OVER (ORDER BY id), first_value(price / 7) OVER (ORDER BY id) FROM reviews
SELECT id, -price / 7 AS seventh FROM reviews ORDER BY seventh, id LIMIT 3
SELECT shop, array_agg(price / 7 ORDER BY price / 7 DESC) FROM reviews GROUP BY shop
SELECT id FROM reviews WHERE price / 7 = (SELECT max(price / 7) FROM reviews) OR stars IN (SELECT round(stars, id) - 1 FROM reviews)
SELECT a.id, b.id AS other FROM (SELECT id, round(stars, id) AS n FROM reviews) a JOIN (SELECT id, stars AS n FROM reviews) b USING (n)
SELECT count(*) FROM (SELECT round(stars, id) FROM reviews EXCEPT SELECT shop + 3 FROM reviews) t
SELECT count(*) FROM (SELECT round(stars, id) FROM reviews INTERSECT ALL SELECT round(stars, id + 1) FROM reviews) t
SELECT price / 7 AS n FROM reviews UNION SELECT stars FROM reviews
SELECT shop, JSON_ARRAYAGG(stars ORDER BY id), JSON_ARRAYAGG(price NULL ON NULL) FILTER (WHERE id = 3) AS nulls, JSON_OBJECTAGG(id VALUE details::jsonb ABSENT ON NULL) FROM reviews GROUP BY shop
SELECT id, from_unixtime(stars), to_timestamp('2024-07-0' || id + 1 || ' 10:00:00'), array_contains(ARRAY[stars, NULL], 4), "substring"(body, 1, 2) FROM reviews
SELECT id, max(n), min(n), count(*) FILTER (WHERE n > 1) FROM reviews, unnest(ARRAY[price / 3, stars]) AS u (n) GROUP BY id
SELECT shop, json_agg(r ORDER BY id), max(to_jsonb(r) ->> 'third') FROM (SELECT id, shop, body, price / 3 AS third FROM reviews) r GROUP BY shop
SELECT id, lead(written::date, 1, '9999-12-31') OVER (ORDER BY id) AS until, lag(stars, 1, '0') OVER (ORDER BY id) FROM reviews
SELECT id, stars * 1_000 AS thousands, 0x1F + 0b11 AS bits, stars notnull AS is_rated, price isnull AS is_free, nullif(details, details) IS JSON AS unknown, details IS NOT JSON ARRAY AS other FROM reviews
SELECT id, t = timestamptz '2024-10-27 01:30+00' AS is_later FROM (SELECT id, timestamp '2024-10-27 02:30' + id * interval '1 hour' AS t FROM reviews) r
SELECT count(*) FROM (SELECT timestamp '2024-10-27 02:30' + id * interval '1 hour' FROM reviews UNION SELECT timestamptz '2024-10-27 01:30+00') t
SELECT t FROM (SELECT written::date AS t FROM reviews) a JOIN (SELECT date_trunc('day', written) AS t FROM reviews) b USING (t)
SELECT n / 2 AS half FROM (SELECT stars AS n FROM reviews) a JOIN (SELECT DISTINCT stars::numeric(4, 1) AS n FROM reviews) b USING (n)
