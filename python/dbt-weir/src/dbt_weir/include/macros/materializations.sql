{# The materializations. The adapter's Python code decides which statements a model needs. #}

{% materialization source, adapter='weir' %}
  {{ return(weir_deploy_model('source')) }}
{% endmaterialization %}

{% materialization view, adapter='weir' %}
  {{ return(weir_deploy_model('view')) }}
{% endmaterialization %}

{% materialization materialized_view, adapter='weir' %}
  {{ return(weir_deploy_model('materialized_view')) }}
{% endmaterialization %}

{% materialization table, adapter='weir' %}
  {{ return(weir_deploy_model('materialized_view')) }}
{% endmaterialization %}

{% materialization sink, adapter='weir' %}
  {{ return(weir_deploy_model('sink')) }}
{% endmaterialization %}

{% materialization seed, adapter='weir' %}
  {% set rows = load_agate_table() %}
  {% do store_result('agate_table', response='OK', agate_table=rows) %}
  {% do weir_begin_model() %}
  {% set outcome = adapter.deploy_seed(this, model, rows, should_full_refresh()) %}
  {% do store_raw_result('main', message=outcome, code=outcome, rows_affected=rows | length) %}
  {{ return(weir_end_model('table')) }}
{% endmaterialization %}

{% materialization incremental, adapter='weir' %}
  {% do exceptions.raise_compiler_error(
    "Weir has no incremental models, because it keeps every materialized view up to date. "
    ~ "Set materialized='materialized_view', and remove the is_incremental() block."
  ) %}
{% endmaterialization %}

{% materialization snapshot, adapter='weir' %}
  {% do exceptions.raise_compiler_error(
    "Weir does not support dbt's snapshots. To keep the history of a table, write its changes to a sink."
  ) %}
{% endmaterialization %}

{% materialization function, adapter='weir', supported_languages=['sql', 'python'] %}
  {% do exceptions.raise_compiler_error(
    "Weir does not support dbt's functions. Run CREATE FUNCTION in an on-run-start hook instead."
  ) %}
{% endmaterialization %}

{# dbt's version learns the model's types from a temporary table, which Weir lacks. #}
{% materialization unit, adapter='weir' %}
  {% set types = {} %}
  {% set quoted = {} %}
  {% for column in get_column_schema_from_query(sql) %}
    {% do types.update({column.name | lower: column.data_type}) %}
    {% do quoted.update({column.name | lower: column.quoted}) %}
  {% endfor %}
  {% set rows = config.get('expected_rows') %}
  {% set compared = [] %}
  {% for name in (rows[0] if rows else types) %}
    {% do compared.append(quoted[name | lower]) %}
  {% endfor %}
  {% set expected = config.get('expected_sql') or get_expected_sql(rows, types, quoted) %}
  {% call statement('main', fetch_result=true) %}
    {{ get_unit_test_sql(sql, expected, compared) }}
  {% endcall %}
  {{ return({'relations': []}) }}
{% endmaterialization %}

{% macro weir_deploy_model(materialization) %}
  {% do weir_begin_model() %}
  {% if config.get('contract').enforced and materialization != 'source' %}
    {% do get_assert_columns_equivalent(sql) %}
    {# Rendering a constraint warns that Weir does not support it. #}
    {% do adapter.render_raw_columns_constraints(model['columns']) %}
    {% do adapter.render_raw_model_constraints(model['constraints']) %}
  {% endif %}
  {% if materialization == 'sink' %}
    {# These flags filter the model's input. A job would never write the rows that it had skipped. #}
    {% set is_filtered = invocation_args_dict.get('empty') or invocation_args_dict.get('sample') %}
    {% set outcome = adapter.deploy_sink(this, model, sql, should_full_refresh(), is_filtered) %}
  {% else %}
    {% set outcome = adapter.deploy_model(materialization, this, model, sql, should_full_refresh()) %}
  {% endif %}
  {% do store_raw_result('main', message=outcome, code=outcome, rows_affected=none) %}
  {{ return(weir_end_model('view' if materialization == 'view' else 'table')) }}
{% endmacro %}

{% macro weir_begin_model() %}
  {% if config.get('grants') %}
    {% do exceptions.raise_compiler_error("Weir has no grants. Give the users tokens with the role reader instead.") %}
  {% endif %}
  {% if config.persist_relation_docs() or config.persist_column_docs() %}
    {% do exceptions.warn(this ~ ": persist_docs is ignored, because Weir stores no descriptions") %}
  {% endif %}
  {% do run_hooks(pre_hooks, inside_transaction=false) %}
  {% do run_hooks(pre_hooks, inside_transaction=true) %}
  {% if config.get('sql_header') %}
    {% do run_query(config.get('sql_header')) %}
  {% endif %}
{% endmacro %}

{% macro weir_end_model(type) %}
  {% do run_hooks(post_hooks, inside_transaction=true) %}
  {% do run_hooks(post_hooks, inside_transaction=false) %}
  {{ return({'relations': [this.incorporate(type=type)]}) }}
{% endmacro %}
