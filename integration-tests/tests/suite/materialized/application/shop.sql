-- The database of a shop. `transact(n)` is the nth of a fixed sequence of random transactions, so that a second copy of the
-- database can repeat any prefix of it.

CREATE TABLE clock (id int PRIMARY KEY, version int NOT NULL);
CREATE TABLE customers (id int PRIMARY KEY, name text NOT NULL, region int);
CREATE TABLE products (id int PRIMARY KEY, category int NOT NULL, price numeric(8, 2) NOT NULL);
CREATE TABLE orders (id int PRIMARY KEY, customer int NOT NULL, product int NOT NULL, quantity int NOT NULL, status text NOT NULL);
CREATE TABLE transfers (id int PRIMARY KEY, payer int NOT NULL, payee int NOT NULL, amount int NOT NULL);
-- The other tables have the default identity, so both ways of obtaining old rows are used.
ALTER TABLE orders REPLICA IDENTITY FULL;
ALTER TABLE transfers REPLICA IDENTITY FULL;

INSERT INTO clock VALUES (1, 0);
INSERT INTO customers SELECT id, 'customer ' || id, nullif(id % 5, 0) FROM generate_series(1, 30) id;
INSERT INTO products SELECT id, id % 4, id * 1.25 FROM generate_series(1, 20) id;
INSERT INTO orders SELECT -id, id % 33, id % 21, id % 7 + 1, (ARRAY['open', 'paid', 'void'])[id % 3 + 1] FROM generate_series(1, 120) id;
INSERT INTO transfers SELECT -id, id % 30, id * 7 % 30, id FROM generate_series(1, 40) id;

CREATE FUNCTION transact(n int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  customer_id int;
  product_id int;
  order_id int;
BEGIN
  PERFORM setseed(1.0 / n);
  customer_id := random(1, 32);
  product_id := random(1, 20);
  order_id := random(-120, n);
  INSERT INTO orders VALUES (n, customer_id, product_id, random(1, 9), 'open');
  INSERT INTO transfers VALUES (n, customer_id, random(1, 30), random(1, 500));
  CASE random(1, 6)
    WHEN 1 THEN UPDATE orders SET status = 'paid' WHERE customer = customer_id AND status = 'open';
    WHEN 2 THEN DELETE FROM orders WHERE id BETWEEN order_id AND order_id + 3;
    WHEN 3 THEN UPDATE products SET price = price + 0.35, category = n % 4 WHERE id = product_id;
    WHEN 4 THEN INSERT INTO customers VALUES (customer_id, 'guest', NULL) ON CONFLICT (id) DO UPDATE SET region = n % 5;
    WHEN 5 THEN DELETE FROM customers WHERE id = customer_id;
    ELSE DELETE FROM transfers WHERE payer = customer_id;
  END CASE;
  UPDATE clock SET version = n;
END
$$;
