-- One query on each line. A materialized view of it must have the same column names and rows.
SELECT * FROM reviews
SELECT avg(stars) FROM reviews
SELECT count(*), sum(stars), sum(votes) AS votes, sum(price::numeric) AS spent, avg(price) FROM reviews
SELECT count(*), count(*) FILTER (WHERE stars > 3) * 100 / nullif(count(*), 0) AS share FROM reviews WHERE stars > 5
SELECT count(*) FILTER (WHERE stars > 3) * 100.0 / count(*) AS share FROM reviews
SELECT shop, sum(stars) / count(*) AS whole, sum(votes) / count(*) AS exact, round(avg(stars), 2) FROM reviews GROUP BY 1
SELECT shop, sum(CASE WHEN stars < 3 THEN 0 ELSE price END) AS total, avg(DISTINCT stars)::text FROM reviews GROUP BY shop
SELECT shop, stddev(stars), var_pop(price), variance(weight), avg(weight) FROM reviews GROUP BY shop
SELECT shop, bool_and(stars > 2), bool_or(price > 10), every(body LIKE '%o%') FROM reviews GROUP BY shop
SELECT shop, string_agg(body, '; ' ORDER BY stars, id), array_agg(price ORDER BY price DESC) FROM reviews GROUP BY shop
SELECT shop, array_agg(DISTINCT stars), string_agg(DISTINCT body, ','), jsonb_agg(details::jsonb -> 'tags' ORDER BY id) FROM reviews GROUP BY shop
SELECT shop, percentile_cont(0.5) WITHIN GROUP (ORDER BY stars) FROM reviews GROUP BY shop
SELECT shop, avg(answered - written) = avg(answered - written) AS known, extract(epoch FROM max(answered - written)) FROM reviews GROUP BY shop
SELECT shop, stars, grouping(shop, stars), sum(price) FROM reviews GROUP BY ROLLUP (shop, stars)
SELECT upper(lower(body) || '!'), stars % 2 + 1 AS parity, count(*) FROM reviews GROUP BY lower(body), stars % 2
SELECT md5(body)::uuid::text AS digest, count(*) FROM reviews GROUP BY md5(body)::uuid
SELECT shop FROM reviews GROUP BY shop HAVING avg(stars) > 3.2
SELECT date_trunc('day', written), count(*) FROM reviews GROUP BY 1
SELECT id, stars / 2, price / 3 AS third, price * 1.075 AS gross, -stars AS minus, stars ^ 2 AS square, 1e3 AS thousand FROM reviews
SELECT id, price::int, weight::int, round(weight), ceil(price), votes::text, stars::numeric / 8 AS eighth FROM reviews
SELECT id, CASE WHEN stars <> 1 THEN price / (stars - 1) END AS quotient, CASE WHEN stars <> 1 THEN 10 / (stars - 1) > 3 END AS large FROM reviews
SELECT id, coalesce(price, 0), greatest(stars, 3), least(price, stars), nullif(stars, 5) FROM reviews
SELECT id, concat(body, stars, NULL), body || stars AS joined, left(body, -1), substring(body FROM 0 FOR 3), initcap(body) FROM reviews
SELECT id, split_part(body, ' ', 2), regexp_replace(body, 'o', '0'), body ~* '^G' AS matches, body || 'it''''s\' AS quoted FROM reviews
SELECT id FROM reviews WHERE body ILIKE 'GOOD%' OR body LIKE '100\%'
SELECT id FROM reviews WHERE stars = ANY (ARRAY[1, 5]) AND shop IN ('1', '2') AND written >= '2024-03-30'
SELECT id FROM reviews WHERE (stars, id) > (4, 1) OR weight BETWEEN 0.5 AND 2
SELECT id, details::jsonb ->> 'colour' AS colour, details::jsonb ? 'tags' AS tagged, (details::jsonb #>> '{size,width}')::numeric + 1 AS width FROM reviews
SELECT id, jsonb_build_object('stars', stars, 'price', price), to_json(body), JSON_OBJECT('a' VALUE stars), JSON_ARRAY(stars, body) FROM reviews WHERE details::jsonb @> '{"colour": "red"}'
SELECT id, (string_to_array(body, ' '))[2] AS second, cardinality(string_to_array(body, ' ')), NULL AS nothing FROM reviews
SELECT id, written + interval '1 day' AS tomorrow, written + interval '1 month 2 hours' AS later, written - interval '90 minutes' AS earlier FROM reviews
SELECT id, written::date, written AT TIME ZONE 'Asia/Tokyo' AS tokyo, to_char(written, 'Dy DD Mon HH24:MI'), answered - written AS delay FROM reviews
SELECT id, extract(dow FROM written), extract(second FROM written) AS second, date_part('hour', written), age(answered, written)::text FROM reviews
SELECT id FROM reviews WHERE now() - written > interval '30 days'
SELECT id FROM reviews WHERE written > now() - interval '1 year' OR written::date = current_date - 1
SELECT id, DATE_FORMAT(written, 'yyyy-MM') AS month, TIMESTAMPDIFF(HOUR, written, answered) / 2.0 AS half, JSON_VALUE(details, '$.colour') AS colour FROM reviews
SELECT id, JSON_VALUE(details, '$."size".width' RETURNING INT DEFAULT -1 ON ERROR) AS width, JSON_QUERY(details, '$.tags[*]' WITH WRAPPER) AS tags, JSON_EXISTS(details, '$.tags ? (@ == "b")') AS has_b FROM reviews
SELECT ID AS Number, "stars" AS "Stars", `body`, Reviews.Price FROM REVIEWS
SELECT shopName, City, id << 2 AS shifted FROM public.shops
WITH parsed AS (SELECT id, shop, details::jsonb AS j FROM reviews) SELECT shop, jsonb_agg(j ORDER BY id) FROM parsed GROUP BY shop
SELECT u > '8000000000000000000000000000000A' AS is_high, u, n FROM (SELECT md5(body)::uuid AS u, count(*) AS n FROM reviews GROUP BY 1) t GROUP BY u, n
SELECT id, stars FROM reviews ORDER BY stars DESC, id LIMIT 3
SELECT id, -stars AS stars FROM reviews ORDER BY stars + 0, id LIMIT 2
SELECT DISTINCT ON (shop) shop, id, price FROM reviews ORDER BY shop, price DESC, id
SELECT DISTINCT stars / 2 AS half FROM reviews
SELECT id, rank() OVER (PARTITION BY shop ORDER BY stars), ntile(2) OVER (ORDER BY id), avg(stars) OVER (PARTITION BY shop) FROM reviews
SELECT id, sum(votes) OVER w, lag(price, 1, 0) OVER w, first_value(stars) OVER w, last_value(stars) OVER w FROM reviews WINDOW w AS (ORDER BY id)
SELECT shop, sum(price) / sum(sum(price)) OVER () AS share FROM reviews GROUP BY shop
SELECT * FROM (SELECT id, row_number() OVER (PARTITION BY shop ORDER BY price, id) AS place FROM reviews) ranked WHERE place <= 2
SELECT s.shopName, avg(r.stars) FROM shops s LEFT JOIN reviews r ON r.shop = s.id GROUP BY s.shopName
SELECT r.id, s.city FROM reviews r JOIN shops s ON r.shop + 1 = s.id AND r.price / 3 > 0.5
SELECT id FROM reviews WHERE stars > (SELECT avg(stars) FROM reviews)
SELECT id, (SELECT avg(stars) FROM reviews r WHERE r.shop = s.id) FROM shops s
SELECT id FROM shops s WHERE NOT EXISTS (SELECT 1 FROM reviews r WHERE r.shop = s.id AND r.body ILIKE '%BAD%')
SELECT sum(price) AS amount FROM reviews UNION ALL SELECT avg(price) FROM reviews
WITH ratings AS (SELECT shop, avg(stars) AS rating FROM reviews GROUP BY shop) SELECT round(max(rating), 3) FROM ratings
SELECT column2, count(id) FROM (VALUES (1, 'low'), (5, 'high')) levels LEFT JOIN reviews ON stars = column1 GROUP BY 1
-- Types that a column does not express
SELECT id, jsonb_build_object('a', (SELECT jsonb_agg(r.id ORDER BY r.id) FROM reviews r WHERE r.shop = s.id)) FROM shops s
WITH t AS (SELECT shop, id, jsonb_build_object('id', id) AS j FROM reviews) SELECT shop, jsonb_agg(j ORDER BY id) FROM t GROUP BY 1
SELECT id, j || '{"z": 1}' AS merged, j ? 'tags' AS tagged, j['size'] AS size, to_jsonb(lag(j) OVER (ORDER BY id)) FROM (SELECT id, details::jsonb AS j FROM reviews) t
SELECT id, jsonb_build_array(j) FROM (SELECT * FROM (SELECT id, details::jsonb AS j FROM reviews UNION ALL SELECT 1, '[1]'::jsonb) u) t JOIN shops USING (id)
SELECT id, c = 'so so' AS is_equal, length(c) FROM (SELECT id, md5(id::text)::uuid AS u, body::char(7) AS c FROM reviews) t WHERE u <> 'C4CA4238-A0B9-2382-0DCC-509A6F75849B'
SELECT shop, to_jsonb(a), jsonb_build_array(e, t.a[1]) FROM (SELECT shop, array_agg(details::jsonb ORDER BY id) AS a FROM reviews GROUP BY shop) t, unnest(a) AS u (e)
SELECT shop, sum(answered - written)::text AS total, avg(answered - written)::text AS mean, max(answered - written)::text AS longest, extract(hour FROM sum(stars * interval '10 hours')) FROM reviews GROUP BY shop
SELECT id, extract(epoch FROM hours), written + days AS due, extract(hour FROM delay) AS hour FROM (SELECT *, stars * interval '10 hours' AS hours, stars * interval '1 day' AS days, answered - written AS delay FROM reviews) t
SELECT string_agg(c, ',' ORDER BY id) FROM (SELECT id, body::char(7) AS c FROM reviews) t
-- A quotient with more digits than a column has
SELECT id FROM reviews WHERE stars / 700.0 = (SELECT max(stars / 700.0) FROM reviews)
-- Filters, keys and JSON in aggregates
SELECT shop, sum(100 / (stars - 4)) FILTER (WHERE stars <> 4), array_agg(id ORDER BY 8 / (stars - 4), id) FILTER (WHERE stars <> 4), string_agg((8 / (stars - 4))::text, ',' ORDER BY id) FILTER (WHERE stars <> 4) FROM reviews GROUP BY shop
SELECT s.id, upper(s.shopName), count(r.id) FROM shops s LEFT JOIN reviews r ON r.shop = s.id GROUP BY s.id HAVING s.city = 'Ulm'
SELECT shop, json_agg(stars ORDER BY id), md5(json_agg(ARRAY[id] ORDER BY id)::text), json_object_agg(id, body ORDER BY id), jsonb_object_agg(id, details::jsonb) FILTER (WHERE id > 0) FROM reviews GROUP BY shop
