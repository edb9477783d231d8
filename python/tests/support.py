"""Access to the cluster that `cargo xtask test --all python` starts for these tests."""

import hashlib
import json
import os
import secrets
import time
from contextlib import contextmanager

import pytest
import requests

import weir

ADDRESSES = os.environ["WEIR_TEST_HTTP"].split(",")
URL = f"http://{ADDRESSES[0]}"
ADMIN_TOKEN = os.environ["WEIR_TEST_TOKEN"]
DEADLINE_SECONDS = 120

IDLE_JOB = """
    CREATE TABLE ticks (a INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');
    CREATE TABLE nowhere (a INT, n BIGINT) WITH ('connector' = 'blackhole');
    INSERT INTO nowhere SELECT a, COUNT(*) FROM ticks GROUP BY a"""


def connect(token, url=URL):
    return weir.Client(url, token=token, retry_for=DEADLINE_SECONDS)


admin = connect(ADMIN_TOKEN)


def token_hash(token):
    return hashlib.sha256(token.encode()).hexdigest()


def new_token(user, *roles):
    """Registers a token, and waits until the store accepts it too."""
    token = f"weir_{secrets.token_hex(32)}"
    admin.request("POST", "tokens", {"hash": token_hash(token), "user": user, "roles": roles})
    wait_until(lambda: http("GET", "streams", token).ok)
    return token


def http(method, path, token=ADMIN_TOKEN, headers=None, **options):
    """Sends a request without the client package."""
    headers = {**({"Authorization": f"Bearer {token}"} if token else {}), **(headers or {})}
    return requests.request(method, f"{URL}/api/v1/{path}", headers=headers, timeout=DEADLINE_SECONDS, **options)


def events(response):
    assert response.status_code == 200, response.text
    return [event for event in map(json.loads, response.content.splitlines()) if event["type"] != "heartbeat"]


@contextmanager
def raises(code):
    with pytest.raises(weir.WeirError) as caught:
        yield
    assert caught.value.code == code, caught.value


def wait_until(condition):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)
