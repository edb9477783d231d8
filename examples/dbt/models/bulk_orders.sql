{{ config(
    materialized='sink',
    connector_options={
        'connector': 'stream-store',
        'stream': 'shop/bulk-orders',
        'sink.delivery-guarantee': 'exactly-once',
    },
    job_options={'execution.checkpointing.interval': '1 s'},
) }}

select id, customer
from {{ ref('orders') }}
where quantity >= 10
