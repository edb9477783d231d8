-- The jobs of the spilling benchmark. Each follows a comment with its name and its flags. With the flag ttl, state has a TTL of an hour.
-- The events have 1,000 shops, and the orders have 5,000 skewed products.

-- percentile:
SELECT shop, PERCENTILE(CAST(amount AS DOUBLE), 0.9) AS high FROM events GROUP BY shop;

-- percentile-of-changes:
SELECT product, PERCENTILE(CAST(amount AS DOUBLE), 0.9) AS high FROM orders GROUP BY product;

-- first-and-last-of-changes:
SELECT product, FIRST_VALUE(order_id) AS oldest, LAST_VALUE(order_id) AS newest FROM orders GROUP BY product;

-- distinct-of-many-keys:
SELECT user_id, COUNT(DISTINCT url) AS pages, FIRST_VALUE(url) AS landing FROM events GROUP BY user_id;

-- list-in-window:
SELECT shop, window_end, LISTAGG(event_id) AS ids
FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' DAY)) GROUP BY shop, window_start, window_end;

-- latest-rows:
SELECT shop, event_id, url FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY shop ORDER BY ts DESC) AS place FROM events) WHERE place <= 500;

-- latest-rows-with-ttl: ttl
SELECT shop, event_id, url FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY shop ORDER BY ts DESC) AS place FROM events) WHERE place <= 500;

-- top-changes-with-ttl: ttl
SELECT product, order_id FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY product ORDER BY amount DESC) AS place FROM orders) WHERE place <= 10;

-- exists-with-ttl: ttl
SELECT order_id, status FROM orders WHERE EXISTS (SELECT 1 FROM customers WHERE customers.customer_id = orders.customer_id);

-- running-total:
SELECT event_id, SUM(amount) OVER (PARTITION BY shop ORDER BY id) AS total FROM (SELECT *, CAST(ts AS STRING) AS id FROM events);

-- running-percentile:
SELECT event_id, PERCENTILE(CAST(amount AS DOUBLE), 0.5) OVER (PARTITION BY shop ORDER BY id) AS median
FROM (SELECT *, CAST(ts AS STRING) AS id FROM events);

-- scattered-lag:
SELECT event_id, LAG(amount) OVER (PARTITION BY shop ORDER BY event_id) AS previous FROM events;

-- sliding-sum:
SELECT event_id, SUM(amount) OVER (PARTITION BY shop ORDER BY seen ROWS 999 PRECEDING) AS total FROM events;

-- sliding-distinct:
SELECT event_id, COUNT(DISTINCT user_id) OVER (PARTITION BY shop ORDER BY seen ROWS 999 PRECEDING) AS users FROM events;

-- sliding-percentile:
SELECT event_id, PERCENTILE(CAST(amount AS DOUBLE), 0.5) OVER (PARTITION BY shop ORDER BY seen ROWS 999 PRECEDING) AS median FROM events;

-- event-time-sum:
SELECT event_id, SUM(amount) OVER w AS total, MAX(amount) OVER w AS most
FROM events WINDOW w AS (PARTITION BY shop ORDER BY ts RANGE INTERVAL '3' HOUR PRECEDING);

-- event-time-distinct:
SELECT event_id, COUNT(DISTINCT user_id) OVER (PARTITION BY shop ORDER BY ts) AS users FROM events;
