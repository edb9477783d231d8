"""Changes that cannot be made in place, and the guards against lost state and repeated output."""

import json

import pytest
from dbt.adapters.weir import WeirCredentials

EVENTS = "select n from {{ ref('events') }}"
NUMBERS = "select n from {{ ref('numbers') }}"


def source(project, columns="n INT", stream="events"):
    options = f"'connector' = 'stream-store', 'stream' = '{project.schema}/{stream}'"
    project.model("events", "source", f"({columns}) WITH ({options})")


def sink(project, name, sql, options=None, **config):
    delivery = {"sink.delivery-guarantee": "exactly-once"}
    options = {"connector": "stream-store", "stream": f"{project.schema}/out", **delivery, **(options or {})}
    settings = {"execution.checkpointing.interval": "200 ms"}
    project.model(name, "sink", sql, connector_options=options, job_options=settings, **config)


def append(project, *numbers):
    return project.append(f"{project.schema}/events", [{"n": number, "m": 10 * number} for number in numbers])


def output(project, last):
    return [record["n"] for record in project.records(f"{project.schema}/out", {"n": last})]


def test_edited_source_and_view_reach_their_dependants(empty):
    append(empty, 1, 2)
    source(empty)
    empty.model("numbers", "view", EVENTS)
    empty.model("total", "table", "select avg(n)::float8 as n from {{ ref('numbers') }}", refresh_interval_ms=250)
    sink(empty, "copy", NUMBERS)
    empty.dbt("run")
    assert (empty.sql("TABLE total"), output(empty, 2)) == (["1.5"], [1, 2])

    source(empty, "n INT, m INT")
    empty.model("numbers", "view", "select m as n from {{ ref('events') }}")
    assert empty.dbt("run") == {"events": "UPDATED", "numbers": "UPDATED", "total": "UNCHANGED", "copy": "UPDATED"}
    empty.client.wait_for_append(append(empty, 3))
    assert (empty.sql("TABLE total"), output(empty, 30)) == (["20.0"], [1, 2, 30])
    assert set(empty.dbt("run").values()) == {"UNCHANGED"}


def test_only_a_valid_full_refresh_drops_dependants(empty):
    empty.write("seeds/base.csv", "n\n1\n2\n")
    empty.model("numbers", "view", "select n from {{ ref('base') }}")
    empty.model("total", "materialized_view", "select sum(n) as n from {{ ref('numbers') }}")
    empty.dbt("build")

    empty.model("numbers", "view", "select n as m from {{ ref('base') }}")
    empty.edit("models/total.sql", "sum(n)", "sum(m)")
    assert "dbt build --full-refresh --select numbers+" in empty.error("run")
    empty.model("numbers", "materialized_view", "select n as m from {{ ref('base') }}")
    assert "it is a view and not a materialized view" in empty.error("run")
    empty.model("numbers", "materialized_view", "select missing from {{ ref('base') }}")
    assert "missing" in empty.error("run", "--full-refresh")
    assert empty.sql("TABLE total") == ["3"]

    empty.model("numbers", "view", "select 2 * n as m from {{ ref('base') }}")
    assert empty.dbt("run", "--full-refresh") == {"numbers": "RECREATED", "total": "CREATED"}
    assert empty.sql("TABLE total") == ["6"]

    empty.edit("models/total.sql", "materialized_view", "view")
    assert "To discard its rows" in empty.error("run")
    assert empty.dbt("run", "--full-refresh") == {"numbers": "UNCHANGED", "total": "RECREATED"}
    assert empty.sql("TABLE total") == ["6"]


def test_failed_seed_keeps_its_rows(empty):
    empty.write("seeds/base.csv", 'n,"Full Name"\n1,"a\tb\\N\n\'c\'"\n3000000000,\n3000000000,\n')
    assert empty.dbt("seed") == {"base": "CREATED"}
    rows = ["1 a\tb\\N\n'c'", "3000000000 None", "3000000000 None"]
    assert empty.sql('SELECT n, "Full Name" FROM base ORDER BY n') == rows
    assert empty.dbt("seed") == {"base": "UNCHANGED"}

    empty.write("seeds/base.csv", "n,Full Name\n1.5,a\n")
    assert "To change the types of the columns" in empty.error("seed")
    empty.write("seeds/base.csv", "n\n1.5\n")
    assert "its columns, its key or its group have changed" in empty.error("seed")
    assert empty.sql("SELECT * FROM base ORDER BY n") == rows
    assert empty.dbt("seed", "--full-refresh") == {"base": "RECREATED"}
    assert empty.sql("TABLE base") == ["1.5"]


def test_indexes_key_and_group_follow_the_config(empty):
    def indexed():
        return empty.sql(f"SELECT substring(indexdef FROM '\\(.*') FROM pg_indexes WHERE schemaname = '{empty.schema}'")

    query = "select 1 as a, 2 as b"
    empty.model("pair", "table", query, indexes=[{"columns": ["a"]}], table_group="other")
    empty.dbt("run")
    empty.sql("CREATE INDEX own ON pair (b)")
    empty.model("pair", "table", query, indexes=[{"columns": ["b desc", "a"]}], table_group="other")
    assert empty.dbt("run") == {"pair": "UPDATED"}
    assert sorted(indexed()) == ["(b DESC, a)", "(b)"]

    empty.model("pair", "table", query, primary_key="b")
    assert "it is in the group other and not in default" in empty.error("run")
    assert empty.dbt("run", "--full-refresh") == {"pair": "RECREATED"}
    assert empty.client.describe_table(f"{empty.schema}.pair").key == ["b"]
    assert empty.dbt("run") == {"pair": "UNCHANGED"}


def test_sink_repeats_no_rows_until_it_is_dropped(empty):
    job = f"{empty.schema}.copy"
    append(empty, 1)
    source(empty)
    sink(empty, "copy", EVENTS)
    empty.dbt("run")
    assert output(empty, 1) == [1]
    assert empty.dbt("run", "--full-refresh") == {"events": "UNCHANGED", "copy": "UNCHANGED"}
    assert empty.dbt("run", "--empty")["copy"] == "PLANNED"

    empty.client.stop(job)
    assert empty.dbt("run")["copy"] == "RESUMED"
    empty.client.suspend(job)
    empty.wait_until(lambda: not empty.versions())
    assert empty.dbt("run")["copy"] == "SUSPENDED"
    empty.client.resume(job)

    empty.model("copy", "view", EVENTS)
    assert "drop_sink" in empty.error("run", "--full-refresh")
    (empty.directory / "models/copy.sql").unlink()
    sink(empty, "renamed", EVENTS)
    assert "alias='copy'" in empty.error("run")
    sink(empty, "renamed", EVENTS, alias="copy")
    assert empty.dbt("run")["renamed"] == "UNCHANGED"
    append(empty, 2)
    assert output(empty, 2) == [1, 2]

    empty.remove()
    assert "A new job would write all rows again" in empty.error("run")
    empty.dbt("run-operation", "drop_sink", "--args", "{name: copy}")
    assert empty.dbt("run")["renamed"] == "CREATED"
    append(empty, 3)
    assert output(empty, 3) == [1, 2, 1, 2, 3]


def test_full_refresh_keeps_the_input_of_a_sink(empty):
    def latest(last):
        return {record["k"]: record["n"] for record in empty.records(f"{empty.schema}/out", last)}

    append(empty, 1, 2, 3)
    source(empty)
    empty.model("sums", "table", "select n % 2 as k, sum(n) as n from {{ ref('events') }} group by 1")
    sink(empty, "copy", "select * from {{ ref('sums') }}", {"changelog.mode": "upsert"}, primary_key="k")
    empty.dbt("run")
    assert latest({"k": 1, "n": 4}) == {0: 2, 1: 4}

    empty.edit("models/sums.sql", "sum(n)", "sum(n) + 10")
    assert empty.dbt("run", "--full-refresh") == {"events": "UNCHANGED", "sums": "UPDATED", "copy": "UNCHANGED"}
    assert latest({"k": 1, "n": 14}) == {0: 12, 1: 14}

    empty.edit("models/sums.sql", "sum(n) + 10 as n", "sum(n) + 20 as n, count(*) as c")
    assert empty.dbt("run") == {"events": "UNCHANGED", "sums": "UPDATED", "copy": "UPDATED"}
    assert latest({"k": 1, "n": 24, "c": 2}) == {0: 22, 1: 24}


def test_edit_repairs_a_failed_sink(empty):
    append(empty, 5)
    source(empty)
    sink(empty, "copy", "select 10 / n as n from {{ ref('events') }}")
    empty.edit("models/copy.sql", "'200 ms'", "'200 ms', 'restart-strategy.type': 'none'")
    empty.dbt("run")
    assert output(empty, 2) == [2]
    append(empty, 0, 1)
    empty.wait_until(lambda: not empty.versions())

    empty.edit("models/copy.sql", "10 / n", "10 / nullif(n, 0)")
    assert empty.dbt("run")["copy"] == "RESUMED"
    assert output(empty, 10) == [2, None, 10]


def test_windows_read_the_watermark_through_a_view(empty):
    times = ["12:00:10", "12:00:20", "12:01:10", "12:05:00"]
    empty.append(f"{empty.schema}/events", [{"ts": f"2020-01-01 {time}"} for time in times])
    source(empty, "ts TIMESTAMP(3), WATERMARK FOR ts AS ts")
    empty.model("times", "view", "select ts from {{ ref('events') }}")
    windows = "table(tumble(table {{ ref('times') }}, descriptor(ts), interval '1' minute))"
    query = f"select count(*) as n from {windows} group by window_start, window_end"
    empty.model("counts", "table", query)
    sink(empty, "copy", query)
    empty.dbt("run")
    assert output(empty, 1) == [2, 1]
    empty.wait_until(lambda: empty.sql("SELECT n FROM counts ORDER BY n") == ["1", "2"])
    assert set(empty.dbt("run").values()) == {"UNCHANGED"}


def test_literal_secret_is_neither_stored_nor_logged(empty):
    options = {"connector": "jdbc", "url": "jdbc:postgresql://127.0.0.1:1/a", "table-name": "a", "username": "a"}
    pairs = ", ".join(f"'{key}' = '{value}'" for key, value in options.items())
    empty.model("events", "source", f"(n INT) WITH ({pairs}, 'password' = 'hunter2')")
    empty.model("copy", "sink", "select 1 as n", connector_options={**options, "password": "hunter2"})
    for model in ["events", "copy"]:
        assert "write 'secret:NAME'" in empty.error("run", "--select", model)
    assert empty.sql("SHOW TABLES") == []
    assert "hunter2" not in (empty.directory / "logs/dbt.log").read_text()

    empty.edit("models/events.sql", "hunter2", "secret:shop")
    assert empty.dbt("run", "--select", "events") == {"events": "CREATED"}


def test_queries_read_stored_rows(empty):
    append(empty, 1, 1)
    source(empty)
    empty.model("numbers", "table", "select n, timestamptz '2020-01-01Z' as loaded from {{ ref('events') }}")
    freshness = {"loaded_at_field": "loaded", "freshness": {"warn_after": {"count": 1, "period": "day"}}}
    properties = {
        "sources": [{"name": empty.schema, "tables": [{"name": "numbers", "config": freshness}]}],
        "models": [
            {"name": "events", "columns": [{"name": "n", "data_tests": ["not_null"]}]},
            {
                "name": "numbers",
                "config": {"contract": {"enforced": True}},
                "columns": [
                    {"name": "n", "data_type": "int", "data_tests": ["unique"]},
                    {"name": "loaded", "data_type": "timestamptz"},
                ],
            },
        ],
        "unit_tests": [
            {
                "name": "keeps_n",
                "model": "numbers",
                "given": [{"input": "ref('events')", "rows": [{"n": 7}]}],
                "expect": {"rows": [{"n": 7}]},
            }
        ],
    }
    empty.write("models/properties.yml", json.dumps(properties))
    empty.dbt("run")
    statuses = {result.node.name: result.status for result in empty.invoke("test").result.results}
    assert statuses == {"not_null_events_n": "error", "unique_numbers_n": "fail", "keeps_n": "pass"}
    assert "Test or show a materialized view" in empty.error("test", "--select", "not_null_events_n")
    assert empty.dbt("source", "freshness") == {"numbers": "warn"}
    [shown] = empty.invoke("show", "--inline", NUMBERS).result.results
    assert [row["n"] for row in shown.agate_table] == [1, 1]

    empty.edit("models/properties.yml", '"int"', '"text"')
    assert "data type mismatch" in empty.error("run")


@pytest.mark.parametrize(
    ("materialized", "sql", "config", "expected"),
    [
        ("incremental", "select 1 as n", {}, "Set materialized='materialized_view'"),
        ("source", "select 1 as n", {}, "A source model must have the form"),
        ("sink", "select 1 as n", {}, "A sink needs the options of its table"),
        ("table", "select 1 as n", {"indexes": [{"columns": ["n"], "unique": True}]}, "not unique"),
        ("table", "select 1 as n", {"grants": {"select": ["ann"]}}, "Weir has no grants"),
    ],
)
def test_unsupported_model_has_a_remedy(empty, materialized, sql, config, expected):
    empty.model("wrong", materialized, sql, **config)
    assert expected in empty.error("run")
    assert empty.sql("SHOW TABLES") == []


def test_default_schema_tells_a_table_from_an_expression_of_its_name(empty):
    empty.edit("profiles.yml", empty.schema, "public")
    empty.write("seeds/base.csv", "n\n1\n2\n")
    query = "with base as (select * from {{ ref('base') }} where n > 1) select sum(n) as n from "
    empty.model("total", "table", query + "{{ ref('base') }}", indexes=[{"columns": ["n"]}])
    empty.model("middle", "view", "select mode() within group (order by n) as n from {{ ref('base') }}")
    empty.model("copy", "sink", "select * from {{ ref('total') }}", connector_options={"connector": "blackhole"})
    assert set(empty.dbt("build").values()) == {"CREATED"}
    assert set(empty.dbt("build").values()) == {"UNCHANGED"}
    assert empty.sql("SELECT * FROM public.total, public.middle") == ["3 1"]

    empty.model("total", "table", query + "base")
    assert empty.dbt("run", "--select", "total") == {"total": "UPDATED"}
    assert empty.sql("TABLE public.total") == ["2"]


def test_token_is_used_instead_of_the_local_admin():
    target = {"host": "127.0.0.1", "database": "default", "schema": "public"}
    assert WeirCredentials(**target).user == "weir"
    assert WeirCredentials(**target, password="token").user == "dbt"
