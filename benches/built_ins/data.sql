-- DuckDB writes the input of the built-in functions to the current directory.
CREATE MACRO pick(n, salt, size) AS CAST(hash(n, salt) % size AS INTEGER);

COPY (
  SELECT
    -- A tenth of the keys receive almost half of the rows. Their number grows with the input.
    CAST(floor(getvariable('records') / 50 * pow(pick(n, 'key', 1000000) / 1e6, 3)) AS INTEGER) AS k,
    pick(n, 'id', getvariable('records') // 3) AS id,
    pick(n, 'i', 100000) AS i,
    pick(n, 'f', 1000000) / 1e6 AS f,
    CAST(pick(n, 'd', 1000000) / 100 AS DECIMAL(10, 2)) AS d,
    format('Order {} of customer {} in Köln', pick(n, 'order', 100000), pick(n, 'customer', 1000)) AS s,
    'tag-' || pick(n, 'word', 20) AS word,
    CAST(pick(n, 'digits', 1000000) AS VARCHAR) AS digits,
    md5(CAST(n AS VARCHAR)) AS hexed,
    to_base64(encode(md5(CAST(n AS VARCHAR)))) AS based,
    format('https://shop.example.com/item-{}?source=mail&q=red%20shoes', pick(n, 'item', 20000)) AS url,
    format('a={},b={},c=3', pick(n, 'a', 100), pick(n, 'b', 100)) AS pairs,
    CAST(json_object('id', n, 'user', {'name': 'user-' || pick(n, 'user', 1000), 'tags': ['a', 'b']}, 'paid', true) AS VARCHAR) AS doc,
    CAST(TIMESTAMP '2025-03-01 00:00:00' + to_milliseconds(n * 3001) AS TIMESTAMP_MS) AS ts,
    strftime(TIMESTAMP '2025-03-01 00:00:00' + to_seconds(n * 3), '%Y-%m-%d %H:%M:%S') AS stamp,
    strftime(DATE '2025-03-01' + pick(n, 'day', 900), '%d.%m.%Y') AS dated,
    [pick(n, 1, 9), pick(n, 2, 9), pick(n, 3, 9), pick(n, 4, 9), pick(n, 5, 9)] AS numbers,
    ['tag-' || pick(n, 1, 9), 'tag-' || (9 + pick(n, 2, 9)), 'sale'] AS words,
    MAP {'campaign': 'c' || pick(n, 'campaign', 50), 'note': 'none'} AS attributes
  FROM range(getvariable('records')) AS numbers (n)
) TO 'input.parquet';
