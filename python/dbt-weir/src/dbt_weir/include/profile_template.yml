# The questions of `dbt init`.
fixed:
  type: weir
prompts:
  host:
    hint: the host of a JobManager
    default: 127.0.0.1
  port:
    hint: its port for PostgreSQL clients
    default: 6132
    type: int
  http_url:
    hint: the address of its HTTP API
    default: http://127.0.0.1:6125
  schema:
    hint: the schema in which dbt creates the models
  threads:
    default: 4
    type: int
