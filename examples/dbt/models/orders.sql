{{ config(materialized='view') }}

select id, customer, product, quantity
from {{ ref('raw_orders') }}
where customer <> 'test'
