# A shop's orders arrive in a stream. docs/operations/dbt.md explains how to run this project.
name: shop
profile: shop

seeds:
  shop:
    products:
      +primary_key: product
      +column_types: { price: "numeric(8, 2)" }
