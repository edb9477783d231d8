# The addresses are those of `weir cluster start`.
shop:
  target: local
  outputs:
    local:
      type: weir
      host: 127.0.0.1
      port: "{{ env_var('WEIR_POSTGRES_PORT', '6132') | as_number }}"
      http_url: "{{ env_var('WEIR_HTTP_URL', 'http://127.0.0.1:6125') }}"
      namespace: default
      schema: shop
      threads: 4
