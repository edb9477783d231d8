-- DuckDB writes the inputs of the everyday jobs to the current directory. All values are functions of the record's number.
CREATE MACRO pick(n, salt, size) AS CAST(hash(n, salt) % size AS BIGINT);
-- A tenth of the values receive almost half of the draws, and the first one about 2 % of them.
CREATE MACRO skewed(n, salt, size) AS CAST(floor(size * pow(pick(n, salt, 1000000) / 1e6, 3)) AS BIGINT);
CREATE MACRO one_of(n, salt, choices) AS choices[1 + skewed(n, salt, len(choices))];
CREATE MACRO uuid_of(n, salt) AS CAST(CAST(md5(salt || n) AS UUID) AS VARCHAR);
CREATE MACRO instant(ms) AS strftime(TIMESTAMP '2025-03-30 00:00:00' + to_milliseconds(ms), '%Y-%m-%d %H:%M:%S.%g');
CREATE MACRO country(n) AS one_of(n, 'country', ['US', 'DE', 'IN', 'BR', 'GB', 'FR', 'JP', 'CA', 'ES', 'AU', 'NL', 'SE']);

COPY (
  SELECT json_merge_patch('{}', json_object(
    'event_id', uuid_of(CASE WHEN pick(n, 'repeat', 50) = 0 THEN n - 1 ELSE n END, 'event'),
    'user_id', uuid_of(usr, 'user'),
    -- The times are distinct, and up to 2.6 seconds out of order.
    'ts', instant(xor(n, 255) * 10),
    'kind', one_of(n, 'kind', ['view', 'click', 'search', 'cart', 'share', 'purchase']),
    'url', format('https://{}.example.com/{}/item-{}?utm_source={}&q=red%20shoes&page={}',
      one_of(n, 'host', ['www', 'shop', 'm']), one_of(n, 'section', ['products', 'offers', 'blog', 'help']),
      skewed(n, 'item', 20000), one_of(n, 'source', ['google', 'mail', 'social']), pick(n, 'page', 9)),
    'referrer', CASE WHEN pick(n, 'referrer', 3) = 0 THEN 'https://search.example.org/?q=' || pick(n, 'query', 5000) END,
    'country', country(usr),
    'shop', pick(n, 'shop', 1000),
    'amount', CASE WHEN pick(n, 'paid', 2) = 0 THEN CAST(pick(n, 'amount', 50000) / 100 AS DECIMAL(10, 2)) END,
    'device', {'os': one_of(usr, 'os', ['Android', 'iOS', 'Windows', 'macOS']), 'version': 10 + pick(usr, 'version', 8)},
    'tags', list_transform(range(pick(n, 'tags', 5)), lambda tag: 'tag-' || skewed(n * 5 + tag, 'tag', 200)),
    'attributes', MAP {'campaign': 'c' || skewed(n, 'campaign', 50), 'note': one_of(n, 'note', ['none', 'said "später"', e'a\tb\\c'])},
    'payload', CAST(json_object(
      'screen', {'width': 320 + pick(n, 'width', 1600), 'height': 480 + pick(n, 'height', 800)},
      'experiment', {'name': 'checkout-' || pick(n, 'experiment', 12), 'variant': one_of(n, 'variant', ['a', 'b'])},
      'items', [{'sku': 'sku-' || pick(n, 'sku', 9000), 'count': 1 + pick(n, 'count', 4)}, {'sku': 'gift', 'count': 1}],
      'locale', one_of(usr, 'locale', ['en-US', 'de-DE', 'pt-BR'])) AS VARCHAR)))
  FROM (SELECT range AS n, skewed(range, 'user', getvariable('records') // 10) AS usr FROM range(getvariable('records')))
  ORDER BY n
) TO 'events.json' (FORMAT csv, HEADER false, QUOTE '', ESCAPE '', DELIMITER e'\x01');

-- The first version of a key is an insert, and the last version of some keys is a delete. Three fifths are updates.
CREATE MACRO changes(versions) AS TABLE
  SELECT json_object(
    'before', previous, 'after', CASE WHEN NOT is_deleted THEN image END,
    'source', {'version': '3.0.0.Final', 'connector': 'postgresql', 'name': 'shop', 'db': 'shop', 'lsn': n},
    'op', CASE WHEN previous IS NULL THEN 'c' WHEN is_deleted THEN 'd' ELSE 'u' END, 'ts_ms', 1743292800000 + n * 10)
  FROM (
    SELECT n, image, lag(image) OVER history AS previous,
      previous IS NOT NULL AND lead(n) OVER history IS NULL AND pick(id, 'deleted', 15) = 0 AS is_deleted
    FROM query_table(versions) WINDOW history AS (PARTITION BY id ORDER BY n))
  ORDER BY n;

CREATE VIEW orders AS
  SELECT range AS n, pick(n, 'order', getvariable('records') * 42 // 100) AS id, {
    'order_id': uuid_of(id, 'order'),
    'customer_id': uuid_of(skewed(id, 'customer', getvariable('records') // 20), 'customer'),
    'status': one_of(n, 'status', ['new', 'paid', 'packed', 'shipped', 'returned']),
    'product': 'product-' || skewed(id, 'product', 5000),
    'quantity': 1 + pick(n, 'quantity', 5),
    'amount': CAST(pick(n, 'amount', 90000) / 100 AS DECIMAL(10, 2)),
    'updated_at': instant(n * 10)} AS image
  FROM range(getvariable('records'));
COPY (FROM changes('orders')) TO 'orders.json' (FORMAT csv, HEADER false, QUOTE '', ESCAPE '', DELIMITER e'\x01');

CREATE VIEW customers AS
  SELECT range AS n, pick(n, 'key', getvariable('records') // 20) AS id, {
    'customer_id': uuid_of(id, 'customer'),
    'name': 'Customer ' || id,
    'country': country(id),
    'tier': one_of(n, 'tier', ['basic', 'silver', 'gold'])} AS image
  FROM range(getvariable('records') // 10);
COPY (FROM changes('customers')) TO 'customers.json' (FORMAT csv, HEADER false, QUOTE '', ESCAPE '', DELIMITER e'\x01');
