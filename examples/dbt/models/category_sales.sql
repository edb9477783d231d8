{{ config(materialized='materialized_view') }}

select category, sum(revenue) as revenue
from {{ ref('product_sales') }}
group by category
