-- Keeps the revenue per customer up to date in PostgreSQL, from the changes of a table of orders.
--
-- The server needs `wal_level = logical`. Create the tables as a user who may replicate, here postgres:
--     CREATE TABLE orders (id BIGINT PRIMARY KEY, email TEXT NOT NULL, amount DECIMAL(12, 2));
--     ALTER TABLE orders REPLICA IDENTITY FULL;
--     CREATE TABLE revenue (customer TEXT PRIMARY KEY, total DECIMAL(38, 2));
-- Start the job:
--     WEIR_SECRET_default__postgres=PASSWORD weir cluster start
--     weir run -d examples/revenue.sql
-- Then change the orders, and read a result by its key. It appears with the next checkpoint, within about a second:
--     INSERT INTO orders VALUES (1, 'Ann@example.org', 30), (2, 'ann@example.org', 12.50);
--     SELECT total FROM revenue WHERE customer = 'ann@example.org';
SET 'execution.checkpointing.interval' = '1 s';

CREATE TABLE orders (
    id BIGINT PRIMARY KEY NOT ENFORCED,
    email STRING,
    amount DECIMAL(12, 2)
) WITH (
    'connector' = 'postgres-cdc',
    'hostname' = '127.0.0.1',
    'port' = '5432',
    'username' = 'postgres',
    'password' = 'secret:postgres',
    'database-name' = 'postgres',
    'table-name' = 'orders',
    'slot.name' = 'revenue'
);

CREATE TABLE revenue (
    customer STRING PRIMARY KEY NOT ENFORCED,
    total DECIMAL(38, 2)
) WITH (
    'connector' = 'jdbc',
    'url' = 'jdbc:postgresql://127.0.0.1:5432/postgres',
    'username' = 'postgres',
    'password' = 'secret:postgres',
    'table-name' = 'revenue',
    'sink.delivery-guarantee' = 'exactly-once'
);

CREATE TEMPORARY FUNCTION customer_of(email STRING) RETURNS STRING RETURN LOWER(TRIM(email));

INSERT INTO revenue
SELECT customer_of(email), SUM(amount)
FROM orders
GROUP BY customer_of(email);
