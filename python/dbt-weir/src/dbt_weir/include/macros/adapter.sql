{# The operation `drop_sink`, and the macros in which Weir differs from PostgreSQL. #}

{# `name` is `schema.table`, or a table of the target's schema. The model need not exist any more. #}
{% macro drop_sink(name) %}
  {% set schema, _, table = name.rpartition('.') %}
  {% do adapter.drop_sink(schema or target.schema, table) %}
  {% do log("Dropped the sink " ~ name ~ ". Its destination keeps its rows.", info=true) %}
{% endmacro %}

{% macro weir__get_columns_in_relation(relation) %}
  {{ return(adapter.get_columns_in_relation(relation)) }}
{% endmacro %}

{% macro weir__get_catalog_relations(information_schema, relations) %}
  {{ return(adapter.describe_relations(relations)) }}
{% endmacro %}

{% macro weir__get_catalog(information_schema, schemas) %}
  {% set relations = [] %}
  {% for schema in schemas %}
    {% do relations.append(api.Relation.create(schema=schema)) %}
  {% endfor %}
  {{ return(adapter.describe_relations(relations)) }}
{% endmacro %}

{# dbt uses this macro to store the failures of a test. #}
{% macro weir__create_table_as(temporary, relation, sql) %}
  {% if temporary %}
    {% do exceptions.raise_compiler_error("Weir has no temporary tables that store rows. Use a view instead.") %}
  {% endif %}
  create materialized view {{ relation }} as {{ sql }}
{% endmacro %}

{# Weir stores every string as `text`. #}
{% macro weir__format_column(column) %}
  {% set type = column.dtype | replace('character varying', 'text') %}
  {{ return({'name': column.name, 'data_type': type, 'formatted': column.name | lower ~ ' ' ~ type}) }}
{% endmacro %}
