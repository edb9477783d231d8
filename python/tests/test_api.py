"""Tests the access rules, limits and encodings of the HTTP API."""

import re

import pytest
from support import IDLE_JOB, admin, connect, events, http, new_token, raises, token_hash, wait_until


@pytest.fixture(scope="module")
def savepoint():
    ada = connect(new_token("ada", "developer:shop"))
    ada.create_stream("shop/in")
    return ada.stop(ada.wait(ada.submit(IDLE_JOB), until="running"))


def test_every_route_requires_a_login_and_its_documented_role():
    viewer = new_token("eve", "viewer:empty")
    for path, operations in http("GET", "openapi.json", None).json()["paths"].items():
        path = re.sub(r"\{\w+\}", "empty", path.removeprefix("/api/v1/"))
        for method, operation in operations.items():
            # A proxy's header disables the trust in local users.
            assert http(method, path, None, {"X-Forwarded-For": "127.0.0.1"}).status_code == 401, path
            is_allowed = operation["description"].endswith(("viewer.", "login."))
            assert (http(method, path, viewer).status_code != 403) == is_allowed, (method, path)


def test_other_namespaces_are_invisible(savepoint):
    ben = connect(new_token("ben", "developer:bank"))
    assert [ben.request("GET", path)["total"] for path in ("jobs", "snapshots", "streams", "groups")] == [0] * 4
    assert ben.request("GET", "quotas") == {"items": [], "total": 0}
    with raises("NOT_FOUND"):
        ben.job(savepoint.job)
    with raises("NOT_FOUND"):
        ben.query_snapshot(savepoint, "SELECT 1")


def test_a_viewer_can_neither_read_nor_write_data(savepoint):
    viewer = connect(new_token("vic", "viewer:shop", "developer:bank"))
    assert viewer.snapshot(savepoint).id == savepoint.id
    for action in (
        lambda: viewer.append("shop/in", ["x"]),
        lambda: list(viewer.read("shop/in")),
        lambda: viewer.delete_stream("shop/in"),
        lambda: viewer.query_snapshot(savepoint, "SELECT 1"),
    ):
        with raises("PERMISSION_DENIED"):
            action()
    record = admin.request("GET", "audit", None, {"user": "vic"})["items"]
    assert ("OpenSnapshot", "refused") in [(entry["action"], entry["outcome"]) for entry in record]


def test_a_snapshot_query_reads_no_other_files_and_cannot_exhaust_the_jobmanager(savepoint, tmp_path):
    file = tmp_path / "other.csv"
    file.write_text("a\n1\n")
    for sql, code in (
        (f"SELECT * FROM '{file}'", "NOT_FOUND"),
        (f"CREATE EXTERNAL TABLE t STORED AS CSV LOCATION '{file}'", "UNSUPPORTED"),
        (f"COPY (SELECT 1) TO '{file}'", "UNSUPPORTED"),
        ("SELECT repeat('x', 2000000000)", "RESOURCE_EXHAUSTED"),
    ):
        with raises(code):
            admin.query_snapshot(savepoint, sql).to_arrow()
    with raises("NOT_FOUND"):
        admin.query_snapshot(str(tmp_path), "SELECT 1")


def test_revoking_a_token_ends_its_query():
    token = new_token("rob", "developer:revoked")
    client = connect(token)
    client.execute(IDLE_JOB.split(";")[0])
    result = client.query("SELECT a FROM ticks")
    admin.request("DELETE", f"tokens/{token_hash(token)[:12]}")
    wait_until(lambda: admin.request("GET", "jobs", None, {"namespace": "revoked"})["total"] == 0)
    with raises("UNAUTHENTICATED"):
        list(result.changes())


def test_json_rows_lose_no_digits():
    sql = """SELECT 9007199254740993, CAST(1.5 AS DECIMAL(30, 2)), 1, CAST(0.1 AS FLOAT), CAST('NaN' AS DOUBLE), TRUE,
        ARRAY[9007199254740993, NULL], MAP[1, 'a'], CAST(ROW(2) AS ROW<n BIGINT>), X'00ff', DATE '2024-02-29'"""
    job, schema, rows, done = events(http("POST", "statements", json={"sql": sql}))
    assert (job["is_query"], schema["columns"][0]["type"], done["type"]) == (True, "BIGINT", "done")
    big = "9007199254740993"
    assert rows["rows"] == [
        [big, "1.50", 1, 0.1, "NaN", True, [big, None], [[1, "a"]], {"n": "2"}, "00ff", "2024-02-29"]
    ]


def test_a_read_resumes_from_its_positions():
    admin.create_stream("resume/in")
    admin.append("resume/in", list("abcde"))
    for query, values, position in (("limit=2", "ab", 2), ("from=0=2", "cde", 5), ("tail=1", "e", 5)):
        records, done = events(http("GET", f"streams/resume/in/records?{query}"))
        assert "".join(record["value"] for record in records["records"]) == values
        assert done["positions"] == {"0": position}


def test_plain_json_is_appended_completely_or_not_at_all():
    admin.create_stream("hooks/in")
    for body, content_type, status in (
        ('{"id": "a",\n"n": 1.10}', "application/json", 200),
        ('[{"id": 2}, {"id": null}]', "application/json", 200),
        ('{"records": []}\r\n\n{"id": "b"}\n', "application/x-ndjson", 200),
        ('{"id": "lost"}\n{"id"', "application/x-ndjson", 400),
        ('[{"id": "lost"}, 1]', "application/json", 400),
        ("", "application/json", 400),
    ):
        response = http("POST", "streams/hooks/in/json?key=id", headers={"Content-Type": content_type}, data=body)
        assert response.status_code == status, response.text
    assert [(record.key, record.value) for record in admin.read("hooks/in")] == [
        (b"a", b'{"id": "a", "n": 1.10}'),
        (b"2", b'{"id": 2}'),
        (None, b'{"id": null}'),
        (None, b'{"records": []}'),
        (b"b", b'{"id": "b"}'),
    ]


def test_a_misconfigured_webhook_is_told_the_route_and_the_content_type():
    for path, body, remedy in (
        ("streams/hooks/in", "{}", "/api/v1/streams/hooks/in/json"),
        ("streams/hooks/in/json", "payload=%7B%7D", "application/json"),
    ):
        assert remedy in http("POST", path, data=body).json()["error"]["hint"]


def test_a_quota_applies_until_it_is_removed():
    admin.request("PATCH", "quotas/namespace:small", {"limits": {"running_jobs": 0}})
    with raises("QUOTA_EXCEEDED"):
        admin.request("POST", "jobs", {"sql": IDLE_JOB, "namespace": "small"})
    quota = admin.request("DELETE", "quotas/namespace:small")["quota"]
    assert quota["dimensions"]["running_jobs"] == {"used": 0, "limit": None, "set": False}


def test_an_unchanged_response_is_not_sent_again():
    etag = http("GET", "whoami").headers["ETag"]
    assert http("GET", "whoami", headers={"If-None-Match": etag}).status_code == 304


def test_bad_requests_get_json_errors():
    for method, path, body, status, message in (
        ("GET", "nothing", None, 404, "there is no such route"),
        ("PUT", "jobs", None, 405, "the route does not support this method"),
        ("GET", "jobs?limit=1001", None, 400, "limit must be at most 1000"),
        ("GET", "jobs?nmespace=a", None, 400, "the query parameters are not valid"),
        ("POST", "jobs", '{"sql": "", "nme": ""}', 400, "the body is not valid"),
        ("POST", "statements", '{"sql": "SELECT 1; SELECT 2"}', 400, "one request cannot run several queries or jobs"),
        ("POST", "jobs", " " * ((8 << 20) + 1), 400, "the body is larger than 8 MiB"),
    ):
        response = http(method, path, data=body)
        assert (response.status_code, response.json()["error"]["message"]) == (status, message)


def test_an_idempotency_key_can_be_quoted():
    admin.create_stream("quoted/keys")
    for key in ['"load"', "load"]:
        admin.request("POST", "streams/quoted/keys/records", {"records": [{"value": "x"}]}, idempotency_key=key)
    assert [record.value for record in admin.read("quoted/keys")] == [b"x"]


def test_a_reused_idempotency_key_does_not_discard_other_records():
    admin.create_stream("reused/keys")
    for value in ["x", "y", "x"]:
        admin.append("reused/keys", [value], idempotency_key="load")
    assert [record.value for record in admin.read("reused/keys")] == [b"x", b"y"]


def test_an_asterisk_matches_every_entity_tag():
    assert http("GET", "whoami", headers={"If-None-Match": "*"}).status_code == 304
