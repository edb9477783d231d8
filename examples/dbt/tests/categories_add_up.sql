-- The tables of a group always agree, even while orders arrive.
select *
from (select sum(revenue) as total from {{ ref('product_sales') }}) as products,
     (select sum(revenue) as total from {{ ref('category_sales') }}) as categories
where products.total <> categories.total
