"""Tests that other sites cannot use the rights that a browser has without a token."""

from support import URL, http


def test_only_the_servers_own_pages_are_admitted_without_a_token():
    json = {"Content-Type": "application/json"}
    for method, headers, status in (
        ("GET", {}, 200),
        ("GET", {"Host": "rebound.invalid"}, 403),
        ("GET", {"Sec-Fetch-Site": "cross-site"}, 403),
        ("GET", {"Sec-Fetch-Site": "same-site"}, 403),
        ("POST", {**json, "Origin": URL, "Sec-Fetch-Site": "same-origin"}, 200),
        ("POST", {**json, "Origin": "http://other.invalid"}, 403),
        ("POST", {**json, "Origin": "http://rebound.invalid", "Host": "rebound.invalid"}, 403),
        ("POST", {"Content-Type": "text/plain", "Origin": URL}, 403),
    ):
        path, body = ("jobs", None) if method == "GET" else ("statements", '{"sql": "SHOW TABLES"}')
        assert http(method, path, None, headers, data=body).status_code == status, headers
