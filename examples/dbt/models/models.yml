models:
  - name: raw_orders
    description: The orders as the shop appends them.
  - name: orders
    description: The orders of real customers.
  - name: product_sales
    description: The revenue of each product, at its current price.
    columns:
      - name: product
        data_tests: [unique, not_null]
  - name: category_sales
    description: The revenue of each category.
  - name: bulk_orders
    description: The orders that the warehouse packs separately.
