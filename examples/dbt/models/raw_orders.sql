{{ config(materialized='source') }}

(id BIGINT, customer STRING, product STRING, quantity INT)
WITH ('connector' = 'stream-store', 'stream' = 'shop/orders')
