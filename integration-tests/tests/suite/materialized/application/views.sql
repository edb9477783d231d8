-- Twenty views in five layers, one per line. An application repeats them, with the number of the repetition in place of #.

-- Staging
orders_# AS SELECT id, customer, product, quantity, status FROM orders WHERE status <> 'void' AND id % 11 <> #
customers_# AS SELECT id, upper(name) AS name, region FROM customers
products_# AS SELECT id, category, price + # AS price FROM products
payments_# AS SELECT payer, payee, amount + # AS amount FROM transfers

-- Facts
lines_# AS SELECT o.id, o.customer, o.status, p.category, o.quantity * p.price AS amount FROM orders_# o JOIN products_# p ON p.id = o.product
credits_# AS SELECT payee AS customer, sum(amount) AS amount FROM payments_# GROUP BY payee
debits_# AS SELECT payer AS customer, sum(amount) AS amount, count(DISTINCT payee) AS payees FROM payments_# GROUP BY payer
idle_# AS SELECT c.id, c.region FROM customers_# c WHERE NOT EXISTS (SELECT 1 FROM orders_# o WHERE o.customer = c.id AND o.status = 'open')

-- Entities
spending_# AS SELECT customer, count(*) AS orders, sum(amount) AS spent, max(amount) AS largest FROM lines_# GROUP BY customer
categories_# AS SELECT category, sum(amount) AS revenue, count(*) FILTER (WHERE status = 'paid') AS paid FROM lines_# GROUP BY category
balances_# AS SELECT coalesce(c.customer, d.customer) AS customer, coalesce(c.amount, 0) - coalesce(d.amount, 0) AS balance FROM credits_# c FULL JOIN debits_# d ON c.customer = d.customer
latest_# AS SELECT DISTINCT ON (customer) customer, id, amount FROM lines_# ORDER BY customer, id DESC

-- Marts
profiles_# AS SELECT c.id, c.name, c.region, s.spent, b.balance FROM customers_# c LEFT JOIN spending_# s ON s.customer = c.id LEFT JOIN balances_# b ON b.customer = c.id
best_# AS SELECT customer, spent FROM spending_# ORDER BY spent DESC, customer LIMIT 5
shares_# AS SELECT category, round(100 * revenue / (SELECT sum(revenue) FROM categories_#), 2) AS percent FROM categories_#
contacts_# AS SELECT id AS customer FROM idle_# UNION ALL SELECT customer FROM latest_# WHERE amount > 50

-- Reports
regions_# AS SELECT region, count(*) AS customers, sum(spent) AS spent, min(balance) AS lowest FROM profiles_# GROUP BY region
leaders_# AS SELECT p.name, p.balance, b.spent FROM best_# b JOIN profiles_# p ON p.id = b.customer
reminders_# AS SELECT customer, count(*) AS reasons FROM contacts_# GROUP BY customer HAVING count(*) > 1
audit_# AS SELECT (SELECT sum(balance) FROM balances_#) AS gap, (SELECT count(*) FROM shares_#) AS categories, (SELECT count(*) FROM profiles_#) AS customers, (SELECT max(id) FROM latest_#) AS newest_order
