name: dbt_weir
config-version: 2
macro-paths: [macros]
