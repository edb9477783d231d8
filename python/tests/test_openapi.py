"""Checks every operation against the OpenAPI document, with requests that schemathesis generates from a fixed seed.

Generated values never name a host or a file: `confine` replaces every member that could.
"""

import os

import jsonschema_rs
import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, seed, settings
from schemathesis.specs.openapi import checks
from support import ADMIN_TOKEN, DEADLINE_SECONDS, IDLE_JOB, URL, admin, events, http

DOCUMENT = http("GET", "openapi.json", None).json()
SCHEMA = schemathesis.openapi.from_dict(DOCUMENT)
EVENT = jsonschema_rs.validator_for({"$ref": "#/components/schemas/Event", "components": DOCUMENT["components"]})
EXAMPLES = int(os.environ.get("WEIR_TEST_EXAMPLES", "4"))
CHECKS = [checks.status_code_conformance, checks.content_type_conformance, checks.response_schema_conformance]

OPERATIONS = sorted(
    (result.ok() for result in SCHEMA.get_all_operations()),
    # The operations that end or delete the resources run last.
    key=lambda operation: (operation.method != "get", operation.method == "delete", "/cancel" in operation.path),
)
FIXED_MEMBERS = {
    "sql": "SHOW TABLES",
    "options": {},
    "session": None,
    "restore_from": None,
    "directory": None,
    "directories": [],
    # Null is invalid here, so no JobManager is ever dialled.
    "address": None,
    # These keep the requests cheap, and the cluster usable for the later ones.
    "parallelism": 1,
    "partitions": 1,
    "timeout_ms": None,
    "dry_run": True,
}


@pytest.fixture(scope="module")
def resources():
    """Creates a resource for each path parameter, so that successful responses are checked too."""
    admin.create_stream("default/in")
    admin.append("default/in", [{"a": 1}])
    admin.execute("CREATE TABLE input (a INT) WITH ('connector' = 'stream-store', 'stream' = 'default/in')")
    job = admin.wait(admin.submit(IDLE_JOB.replace("FROM ticks", "FROM input")), until="running")
    savepoint = admin.savepoint(job, idempotency_key="first")
    return {
        "job": job.id,
        "snapshot": savepoint.id,
        "to": savepoint.id,
        "key": "first",
        "namespace": "default",
        "stream": "in",
        "group": admin.request("GET", "groups")["items"][0]["name"],
        "table": "input",
        "level": "namespace:other",
    }


def confine(case):
    if isinstance(case.body, dict):
        case.body = {name: FIXED_MEMBERS.get(name, value) for name, value in case.body.items()}
        if "sql" in case.body and case.path.endswith("/query"):
            case.body["sql"] = "SELECT 1"
    case.query.pop("follow", None)
    if "member" in case.path_parameters:
        case.path_parameters["member"] = "99"


def check(case):
    headers = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
    response = case.call(base_url=URL, headers=headers, timeout=DEADLINE_SECONDS, allow_redirects=False)
    # The other statuses above 500 have documented meanings, such as UNSUPPORTED.
    assert response.status_code not in {401, 500}, response.text
    if response.headers["content-type"] == ["application/x-ndjson"]:
        for event in events(response):
            EVENT.validate(event)
    else:
        case.validate_response(response, checks=CHECKS)


def test_the_document_is_valid():
    SCHEMA.validate()
    assert len({operation.definition.raw["operationId"] for operation in OPERATIONS}) == len(OPERATIONS)


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.label)
def test_responses_conform_to_the_document(operation, resources):
    @seed(1)
    @settings(
        max_examples=EXAMPLES,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(operation.as_strategy())
    def run(case):
        confine(case)
        check(case)
        if case.path_parameters:
            case.path_parameters = {name: resources.get(name, value) for name, value in case.path_parameters.items()}
            check(case)

    run()
