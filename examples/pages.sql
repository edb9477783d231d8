-- Keeps the clicks and users per page in a materialized table, from the stream demo/clicks.
--
--     weir run -d examples/pages.sql
--     weir sql -e 'SELECT * FROM pages'
CREATE TABLE clicks (
    page STRING,
    `user` STRING
) WITH (
    'connector' = 'stream-store',
    'stream' = 'demo/clicks',
    'format' = 'json'
);

CREATE MATERIALIZED TABLE pages AS
SELECT page, COUNT(*) AS clicks, COUNT(DISTINCT `user`) AS users
FROM clicks
GROUP BY page;
