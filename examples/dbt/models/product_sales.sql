{{ config(materialized='materialized_view', indexes=[{'columns': ['category']}]) }}

select product, category, sum(quantity * price) as revenue
from {{ ref('orders') }}
join {{ ref('products') }} using (product)
group by product, category
