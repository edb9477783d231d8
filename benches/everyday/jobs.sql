-- Each job begins with its name. `updates` marks a job for which Flink uses mini-batches, `avro` one that reads the events
-- from Kafka, and `memory=N` one whose state is limited to N MiB per million records, which is less than a fifth of its size.

-- json-paths:
SELECT event_id, JSON_VALUE(payload, '$.screen.width' RETURNING INTEGER) AS width, JSON_VALUE(payload, '$.experiment.name') AS test,
  JSON_VALUE(payload, '$.items[0].sku') AS sku, JSON_VALUE(payload, '$.locale') AS locale, JSON_QUERY(payload, '$.items[1]') AS gift
FROM events;

-- json-object:
SELECT event_id, JSON_OBJECT('user' VALUE user_id, 'kind' VALUE kind, 'shop' VALUE shop, 'tags' VALUE tags,
  'device' VALUE JSON_OBJECT('os' VALUE device.os, 'note' VALUE attributes['note'])) AS document
FROM events;

-- unnest-array:
SELECT event_id, user_id, tag FROM events CROSS JOIN UNNEST(tags) AS t (tag);

-- unnest-map:
SELECT event_id, name, content FROM events CROSS JOIN UNNEST(attributes) AS t (name, content) WHERE content <> 'none';

-- urls:
SELECT event_id, PARSE_URL(url, 'HOST') AS host, PARSE_URL(url, 'QUERY', 'utm_source') AS origin,
  REGEXP_EXTRACT(url, '/item-([0-9]+)', 1) AS item, REGEXP_REPLACE(referrer, '[0-9]+', '#') AS masked
FROM events WHERE REGEXP(url, '/(products|offers)/');

-- time-zones:
SELECT event_id, CONVERT_TZ(DATE_FORMAT(ts, 'yyyy-MM-dd HH:mm:ss'), 'UTC', 'Europe/Berlin') AS berlin,
  DATE_FORMAT(ts, 'yyyyMMdd') AS compact, HOUR(ts) AS hour_of_day, TIMESTAMPDIFF(MINUTE, FLOOR(ts TO DAY), CAST(ts AS TIMESTAMP(3))) AS age
FROM events;

-- strings:
SELECT UPPER(SUBSTRING(event_id, 1, 8)) AS short_id, CONCAT_WS('/', LOWER(country), kind, device.os) AS label,
  SPLIT_INDEX(url, '/', 3) AS section, REPLACE(TRIM(attributes['note']), '"', '') AS note, COALESCE(referrer, 'direct') AS referrer
FROM events WHERE url NOT LIKE '%/help/%';

-- masking:
SELECT event_id, SHA256(user_id) AS pseudonym, MD5(url) AS page, LPAD(CAST(shop AS STRING), 6, '0') AS shop FROM events;

-- prices:
SELECT event_id, CAST(ROUND(amount * 1.19, 2) AS DECIMAL(12, 2)) AS gross, CAST(amount AS STRING) AS shown,
  CASE WHEN amount > 400 THEN 'high' WHEN amount > 100 THEN 'middle' ELSE 'low' END AS band, CARDINALITY(tags) AS tags
FROM events WHERE amount IS NOT NULL AND device.version >= 12;

-- user-totals: updates
SELECT user_id, COUNT(*) AS events, SUM(amount) AS spent, MAX(url) AS page, COUNT(*) FILTER (WHERE kind = 'cart') AS carts
FROM events GROUP BY user_id;

-- user-lists: updates
SELECT user_id, LISTAGG(DISTINCT kind) AS kinds, COLLECT(device.os) AS systems, LAST_VALUE(url) AS page FROM events GROUP BY user_id;

-- daily-users: updates
SELECT DATE_FORMAT(ts, 'yyyy-MM-dd') AS day_of_event, country, COUNT(DISTINCT user_id) AS users,
  COUNT(DISTINCT user_id) FILTER (WHERE kind = 'purchase') AS buyers
FROM events GROUP BY DATE_FORMAT(ts, 'yyyy-MM-dd'), country;

-- deduplication:
SELECT event_id, user_id, url FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY event_id ORDER BY seen) AS place FROM events) WHERE place = 1;

-- latest-event: updates
SELECT user_id, kind, url, tags FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY user_id ORDER BY ts DESC) AS place FROM events) WHERE place = 1;

-- top-users: updates
SELECT country, user_id, events, place FROM (
  SELECT *, ROW_NUMBER() OVER (PARTITION BY country ORDER BY events DESC, user_id) AS place
  FROM (SELECT country, user_id, COUNT(*) AS events FROM events GROUP BY country, user_id))
WHERE place <= 10;

-- tumble:
SELECT window_end, shop, kind, COUNT(*) AS events, SUM(amount) AS spent
FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '5' MINUTE)) GROUP BY window_start, window_end, shop, kind;

-- hop-distinct:
SELECT window_end, country, COUNT(DISTINCT user_id) AS users
FROM TABLE(HOP(TABLE events, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '1' HOUR)) GROUP BY window_start, window_end, country;

-- cumulate:
SELECT window_end, kind, COUNT(DISTINCT user_id) AS users, MAX(amount) AS largest
FROM TABLE(CUMULATE(TABLE events, DESCRIPTOR(ts), INTERVAL '5' MINUTE, INTERVAL '1' HOUR)) GROUP BY window_start, window_end, kind;

-- sessions:
SELECT user_id, window_start, window_end, COUNT(*) AS events
FROM TABLE(SESSION(TABLE events PARTITION BY user_id, DESCRIPTOR(ts), INTERVAL '10' MINUTE)) GROUP BY user_id, window_start, window_end;

-- moving-sum:
SELECT event_id, SUM(amount) OVER recent AS spent, COUNT(*) OVER recent AS events
FROM events WINDOW recent AS (PARTITION BY user_id ORDER BY ts RANGE BETWEEN INTERVAL '10' MINUTE PRECEDING AND CURRENT ROW);

-- attribution:
SELECT p.event_id, s.url FROM events p JOIN events s ON p.user_id = s.user_id AND s.ts BETWEEN p.ts - INTERVAL '1' MINUTE AND p.ts
WHERE p.kind = 'purchase' AND s.kind = 'search';

-- funnel:
SELECT * FROM events MATCH_RECOGNIZE (PARTITION BY user_id ORDER BY ts MEASURES c.event_id AS cart, p.amount AS amount
  AFTER MATCH SKIP PAST LAST ROW PATTERN (c p) WITHIN INTERVAL '30' MINUTE DEFINE c AS kind = 'cart', p AS kind = 'purchase');

-- order-lists: updates
SELECT customer_id, ARRAY_AGG(CAST(ROW(order_id, status, amount) AS ROW<id STRING, status STRING, amount DECIMAL(10, 2)>)) AS orders
FROM orders GROUP BY customer_id;

-- order-totals: updates
SELECT product, status, COUNT(*) AS orders, SUM(amount * quantity) AS revenue, MIN(amount) AS least, MAX(updated_at) AS latest
FROM orders GROUP BY product, status;

-- revenue-by-tier: updates
SELECT c.country, c.tier, COUNT(*) AS orders, SUM(o.amount) AS revenue
FROM orders o LEFT JOIN customers c ON o.customer_id = c.customer_id GROUP BY c.country, c.tier;

-- enriched-orders: updates
SELECT o.order_id, o.status, o.amount, c.name FROM orders o JOIN customers c ON o.customer_id = c.customer_id;

-- customer-totals: updates
SELECT c.customer_id, c.name, t.orders, t.spent
FROM (SELECT customer_id, COUNT(*) AS orders, SUM(amount) AS spent FROM orders GROUP BY customer_id) t
JOIN customers c ON t.customer_id = c.customer_id;

-- repeated-searches:
SELECT p.event_id, s.event_id AS search_id FROM events p JOIN events s
  ON p.country = s.country AND s.ts BETWEEN p.ts - INTERVAL '30' SECOND AND p.ts
  AND LOWER(p.url) > LOWER(s.url) AND p.amount > s.amount * 180
WHERE p.kind = 'purchase' AND s.kind = 'search';

-- largest-orders: updates
SELECT product, order_id, amount FROM (
  SELECT *, ROW_NUMBER() OVER (PARTITION BY product ORDER BY amount DESC, order_id) AS place FROM orders)
WHERE place <= 3;

-- avro-filter: avro
SELECT event_id, user_id, url, amount, tags FROM events WHERE kind IN ('cart', 'purchase');

-- avro-window: avro
SELECT window_end, attributes['campaign'] AS campaign, COUNT(*) AS events, SUM(amount) AS spent
FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' MINUTE)) GROUP BY window_start, window_end, attributes['campaign'];

-- spilled-latest: updates memory=64
SELECT event_id, user_id, url, payload FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY event_id ORDER BY ts DESC) AS place FROM events)
WHERE place = 1;

-- spilled-over: memory=64
SELECT event_id, url, payload, COUNT(*) OVER (PARTITION BY shop ORDER BY ts) AS events FROM delayed_events;
