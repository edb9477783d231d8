"""Tests the client package against a cluster."""

import os
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal

import pandas as pd
import pyarrow as pa
import pytest
from support import ADDRESSES, ADMIN_TOKEN, IDLE_JOB, admin, connect, http, new_token, raises, wait_until

import weir
from weir._values import frame_rows

TICKS = "CREATE TEMPORARY TABLE ticks (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '50')"


def test_records_flow_through_a_job_and_its_savepoint():
    token = new_token("ada", "developer:flow")
    client = connect(token)
    client.create_stream("flow/in")
    client.create_stream("flow/out")
    client.execute("CREATE TABLE src (id BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'flow/in')")
    client.execute("CREATE TABLE dst (id BIGINT) WITH ('connector' = 'stream-store', 'stream' = 'flow/out')")
    assert sorted(client.tables()) == ["dst", "src"]
    script = """INSERT INTO dst SELECT id FROM
        (SELECT id, ROW_NUMBER() OVER (PARTITION BY id ORDER BY PROCTIME()) AS n FROM src) WHERE n = 1"""
    job = client.submit(script, name="unique", idempotency_key="submit")
    assert client.submit(script, name="unique", idempotency_key="submit").id == job.id
    assert (job.name, job.owner, job.namespace) == ("unique", "ada", "flow")

    client.append("flow/in", [{"id": 1}, {"id": 1}, {"id": 2}])
    assert [record.json()["id"] for record in client.read("flow/out", follow=True, limit=2)] == [1, 2]
    first = client.savepoint(job, name="first", labels={"a": "b"}, idempotency_key="savepoint")
    assert client.savepoint(job, name="first", labels={"a": "b"}, idempotency_key="savepoint").id == first.id
    with raises("INVALID_ARGUMENT"):
        client.stop(job, idempotency_key="savepoint")
    with raises("INVALID_ARGUMENT"):
        client.submit(IDLE_JOB, idempotency_key="submit")
    assert client.request("GET", "snapshot-requests/savepoint")["snapshot"]["id"] == first.id
    last = client.stop(job)
    assert client.wait(job).state == "STOPPED"
    assert [snapshot.id for snapshot in client.snapshots(job=job, kind="savepoint")] == [last.id, first.id]
    page = client.request("GET", "snapshots", None, {"kind": "savepoint", "offset": 1, "limit": 1})
    assert (page["total"], [item["id"] for item in page["items"]]) == (2, [first.id])

    table = client.request("GET", "snapshots/first/tables")["items"][0]["table"]
    assert client.query_snapshot(first, f"SELECT COUNT(*) AS n FROM {table}").to_arrow().to_pylist() == [{"n": 2}]
    assert client.request("GET", "snapshots/first/summary")["rows"] == 2
    assert client.request("GET", f"snapshots/first/diff/{last.id}")["tables"][0]["unchanged"] == 2
    assert client.request("POST", "snapshots/first/verify")["whole"]
    exported = http("GET", "snapshots/first/export", token, params={"table": table, "format": "csv"})
    assert len(exported.text.splitlines()) == 3
    assert client.request("POST", "restore-plans", {"sql": script, "restore_from": last.id})["refusals"] == []

    job = client.submit(script, restore_from=last)
    client.append("flow/in", [{"id": 2}, {"id": 3}])
    assert [record.json()["id"] for record in client.read("flow/out", follow=True, limit=3)] == [1, 2, 3]
    client.rescale(client.wait(job, until="running"), 2)
    wait_until(lambda: client.job(job).parallelism == 2)
    assert client.suspend(job).state == "SUSPENDED"
    job = client.resume(job)
    assert client.wait(job, until="running").parallelism == 2
    edited = script.replace("SELECT id FROM", "SELECT -id FROM")
    assert client.update(job, edited, plan_only=True).state == "PLANNED"
    client.update(job, edited)
    client.wait_for_update(job)
    client.rollback(job)
    assert client.wait_for_update(job).number == 2
    versions = [(version.cause, version.sql) for version in client.versions(job)]
    assert versions == [("rollback", script), ("update", edited), ("submission", script)]
    with pytest.warns(UserWarning, match="no snapshot of another cluster"):
        assert admin.import_jobs(dry_run=True) == []
    client.cancel(job)
    with raises("CANCELLED"):
        client.wait(job)
    # It is the job's only verified snapshot.
    with raises("FAILED_PRECONDITION"):
        client.delete_snapshot(first)
    admin.delete_snapshot(first, force=True)
    with raises("NOT_FOUND"):
        client.snapshot(first)


def test_wait_reports_the_outcome_of_a_job():
    script = """SET 'restart-strategy.type' = 'none';
        CREATE TABLE o (a INT) WITH ('connector' = 'blackhole');
        CREATE TABLE i (a INT) WITH ('connector' = 'stream-store', 'stream' = 'outcome/in');
        INSERT INTO o """
    admin.create_stream("outcome/in")
    admin.append("outcome/in", ["not JSON"])
    assert admin.wait(admin.submit(script + "VALUES (1)")).state == "FINISHED"
    with raises("MALFORMED_RECORD"):
        admin.wait(admin.submit(script + "SELECT a FROM i"))
    job = admin.submit(IDLE_JOB)
    with raises("TIMEOUT"):
        admin.wait(job, timeout=0)
    admin.cancel(job)


def test_data_frames_keep_exact_values():
    frame = admin.query(
        """SELECT n, CAST('12345678901234567890.12' AS DECIMAL(22, 2)) AS d, DATE '2024-02-29' AS t
        FROM (VALUES (CAST(NULL AS BIGINT)), (9007199254740993)) AS v (n) ORDER BY n NULLS LAST"""
    ).to_pandas()
    rest = {"d": Decimal("12345678901234567890.12"), "t": date(2024, 2, 29)}
    assert frame.to_dict("records") == [{"n": 9007199254740993, **rest}, {"n": None, **rest}]


def test_parameters_keep_their_values():
    instant = datetime(2024, 2, 29, 23, 59, 59, 999999, timezone(timedelta(hours=9)))
    values = [
        *("it's ? -- \\\r", True, -(2**63), 10**30, 0.1, float("-inf"), Decimal("-0.010"), b"\x00\xff", [1, None]),
        *(date(2024, 2, 29), time(1, 2, 3, 4000), instant.replace(tzinfo=None), instant),
    ]
    columns = ", ".join(f"? AS c{index}" for index in range(len(values)))
    (row,) = admin.query(f"SELECT {columns} WHERE '?' IS DISTINCT FROM ?", [*values, None]).to_arrow().to_pylist()
    assert list(row.values()) == values
    with raises("INVALID_ARGUMENT"):
        admin.query("SELECT ?", [])


def test_maps_of_data_frames_can_be_appended():
    query = "SELECT ARRAY[MAP['a', 1]] AS m"
    admin.create_stream("records/maps")
    admin.append("records/maps", admin.query(query).to_arrow())
    admin.append("records/maps", admin.query(query).to_pandas())
    admin.append("records/maps", [{"m": pd.NaT}])
    result = admin.query(
        """CREATE TEMPORARY TABLE maps (m ARRAY<MAP<STRING, INT>>)
        WITH ('connector' = 'stream-store', 'stream' = 'records/maps', 'scan.bounded.mode' = 'latest');
        SELECT m[1]['a'] AS a FROM maps"""
    )
    assert sorted(result.to_arrow()["a"].to_pylist(), key=str) == [1, 1, None]


def test_dates_decimals_and_data_frames_can_be_appended():
    row = {
        "n": 9007199254740993,
        "amount": Decimal("12345678901234567890.12"),
        "on_day": date(2024, 2, 29),
        "wall": datetime(2024, 2, 29, 1, 2, 3, 4),
        "instant": datetime(2024, 2, 29, tzinfo=timezone(timedelta(hours=9))),
        "ratio": 0.5,
    }
    rows = [row, dict.fromkeys(row)]
    admin.create_stream("records/typed")
    for records in (rows, pa.Table.from_pylist(rows), pd.DataFrame(rows).assign(n=pd.array([row["n"], None]))):
        assert admin.append("records/typed", records) == 2
    result = admin.query(
        """CREATE TEMPORARY TABLE typed (
            n BIGINT, amount DECIMAL(22, 2), on_day DATE, wall TIMESTAMP(6), instant TIMESTAMP_LTZ(6), ratio DOUBLE
        ) WITH ('connector' = 'stream-store', 'stream' = 'records/typed', 'scan.bounded.mode' = 'latest');
        SELECT * FROM typed"""
    )
    assert result.to_arrow().to_pylist() == rows * 3


def test_updates_are_applied_and_rows_are_sorted_by_hidden_columns():
    table = admin.query(
        """CREATE TEMPORARY TABLE numbers (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '20',
            'fields.a.kind' = 'sequence', 'fields.a.start' = '1', 'fields.a.end' = '10');
        SELECT MOD(a, 3) AS k FROM numbers GROUP BY MOD(a, 3) ORDER BY SUM(a) DESC"""
    ).to_arrow()
    assert table.to_pydict() == {"k": [1, 0, 2]}


def test_reading_an_earlier_result_keeps_the_session():
    client = connect(ADMIN_TOKEN)
    earlier = client.query("SELECT 1 AS a")
    client.execute("CREATE TEMPORARY VIEW later AS SELECT 2 AS a")
    assert earlier.to_arrow().to_pydict() == {"a": [1]}
    assert client.query("SELECT a FROM later").to_arrow().to_pydict() == {"a": [2]}


def test_an_empty_result_has_its_columns():
    assert admin.query("SELECT a FROM (VALUES (1)) AS v (a) WHERE a > 1").to_arrow().to_pydict() == {"a": []}


def test_an_unbounded_query_ends_at_a_limit_or_when_its_client_leaves():
    client = connect(new_token("ada", "developer:endless"))
    client.execute(TICKS)
    limited = client.query("SELECT a FROM ticks LIMIT 2")
    assert (limited.to_arrow().num_rows, limited.truncated) == (2, False)
    truncated = client.query("SELECT a FROM ticks", max_rows=3)
    assert (truncated.to_arrow().num_rows, truncated.truncated) == (3, True)
    with raises("INVALID_ARGUMENT"):
        client.query("SELECT a FROM ticks").to_arrow()
    with client.query("SELECT 7 AS a FROM ticks") as result:
        assert next(result.changes()) == ("+I", {"a": 7})
    wait_until(lambda: client.jobs() == [])


def test_a_repeated_append_adds_its_records_once():
    admin.create_stream("records/once", partitions=3)
    values = [bytes([number]) * 20_000 for number in range(100, 160)]
    records = [weir.NewRecord(value, key=value[:1]) for value in values] + [b"\xff"]
    for _ in range(2):
        assert admin.append("records/once", records, idempotency_key="load") == 61
    read = sorted((record.value, record.key) for record in admin.read("records/once"))
    assert read == [(value, value[:1]) for value in values] + [(b"\xff", None)]
    connect(new_token("bob", "developer:records")).append("records/once", ["x"], idempotency_key="load")
    assert len(list(admin.read("records/once"))) == 62


@pytest.mark.parametrize(
    ("order", "expected"), [("DESC NULLS LAST", ["NaN", "3", "1", None]), ("NULLS FIRST", [None, "1", "3", "NaN"])]
)
def test_nan_is_sorted_above_all_numbers(order, expected):
    values = "VALUES ('1'), ('NaN'), (CAST(NULL AS STRING)), ('3')"
    result = admin.query(f"SELECT s FROM ({values}) AS t (s) ORDER BY CAST(s AS DOUBLE) {order}")
    assert result.to_arrow()["s"].to_pylist() == expected


def test_tls_requires_the_clusters_ca():
    url = f"https://{ADDRESSES[0]}"
    client = weir.Client(url, token=ADMIN_TOKEN, ca=os.environ["WEIR_TEST_CA"])
    assert client.request("GET", "whoami")["roles"] == ["admin"]
    with raises("UNAVAILABLE"):
        weir.Client(url, token=ADMIN_TOKEN).jobs()


def test_a_client_with_a_token_cannot_be_created_for_a_remote_address_without_tls():
    with pytest.raises(ValueError, match="without TLS"):
        weir.Client("http://weir.invalid", token="secret")


def test_an_uploaded_file_defines_a_function(tmp_path):
    file = tmp_path / "answers.py"
    file.write_text("def answer() -> int: return 42")
    client = connect(ADMIN_TOKEN)
    uri = client.upload(file)
    client.execute(f"CREATE TEMPORARY FUNCTION answer AS 'answers.answer' LANGUAGE PYTHON USING FILE '{uri}'")
    assert list(client.query("SELECT answer() AS n").changes()) == [("+I", {"n": 42})]


def test_max_rows_keeps_the_first_rows_of_an_order():
    result = connect(new_token("ada", "developer:ordered")).query(
        """CREATE TEMPORARY TABLE numbers (n INT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence',
            'fields.n.start' = '1', 'fields.n.end' = '5000');
        SELECT n FROM numbers ORDER BY n DESC""",
        max_rows=2,
    )
    assert (result.to_arrow()["n"].to_pylist(), result.truncated) == ([5000, 4999], True)


def test_the_named_index_of_a_data_frame_is_appended():
    totals = pd.DataFrame({"k": ["a", "a"], "n": [1, 2]}).groupby("k").sum()
    assert list(frame_rows(totals)) == [{"k": "a", "n": 3}]


def test_materialized_tables_are_described_with_their_lineage_and_errors():
    client = connect(new_token("ada", "developer:ledger"))
    client.create_stream("ledger/sales")
    for sql in (
        "CREATE TABLE sales (customer STRING, n INT) WITH ('connector' = 'stream-store', 'stream' = 'ledger/sales')",
        "CREATE MATERIALIZED TABLE totals AS SELECT customer, SUM(n) AS total FROM sales GROUP BY customer",
        "CREATE MATERIALIZED TABLE shares AS SELECT customer, 100 / total AS part FROM totals",
        "CREATE INDEX largest ON totals (total DESC)",
    ):
        client.execute(sql)
    appended = client.append("ledger/sales", [{"customer": "ann", "n": 4}, {"customer": "ann", "n": 6}])
    assert (appended, appended.position) == (2, "ledger/sales:0=2")
    client.wait_for_append(appended)
    assert client.query("SELECT total FROM totals").to_arrow().to_pylist() == [{"total": 10}]

    shares, totals = client.materialized_tables()
    assert (shares.name, totals.name, totals.namespace, totals.group) == ("shares", "totals", "ledger", "default")
    assert (totals.job, totals.state, totals.freshness_ms, totals.may_read) == (shares.job, "RUNNING", 1000, True)
    described = admin.describe_table(totals)
    assert (described.owner, described.is_writable, described.key) == ("ada", False, ["customer"])
    assert (described.columns, described.indexes) == ({"customer": "STRING", "total": "INT"}, {"largest": ["total"]})
    assert [(item.kind, item.name) for item in described.inputs] == [("TABLE", "sales")]
    assert [(item.kind, item.name) for item in described.dependants] == [("MATERIALIZED_TABLE", "shares")]
    with raises("NOT_FOUND"):
        client.describe_table("sales")

    client.wait_for_append(client.append("ledger/sales", [{"customer": "bob", "n": 0}]).position)
    wait_until(lambda: getattr(client.describe_table("shares").table.condition, "kind", None) == "ERROR")
    message = client.describe_table("shares").table.condition.message
    assert message.startswith("shares cannot be read, because 1 row has failed")
    hidden = connect(new_token("vic", "viewer:ledger")).describe_table("shares").table
    assert (hidden.may_read, hidden.condition) == (False, None)
    for role in ("developer:bank", "reader:ledger/shares"):
        token = new_token("ben", role, "viewer:empty")
        for path in ("materialized-tables", "materialized-tables/totals"):
            assert http("GET", f"{path}?namespace=ledger", token).status_code == 403
    client.execute("DROP TABLE sales CASCADE")
    assert client.materialized_tables() == []
