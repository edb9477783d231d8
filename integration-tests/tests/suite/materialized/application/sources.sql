-- The tables of shop.sql, as Weir declares them.
clock (id INT PRIMARY KEY NOT ENFORCED, version INT)
customers (id INT PRIMARY KEY NOT ENFORCED, name STRING, region INT)
products (id INT PRIMARY KEY NOT ENFORCED, category INT, price DECIMAL(8, 2))
orders (id INT PRIMARY KEY NOT ENFORCED, customer INT, product INT, quantity INT, status STRING)
transfers (id INT PRIMARY KEY NOT ENFORCED, payer INT, payee INT, amount INT)
