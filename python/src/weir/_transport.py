"""Sends requests to the JobManagers, and retries them with the same idempotency key."""

import http.client
import ipaddress
import json
import ssl
import time
import uuid
from collections.abc import Callable, Generator, Mapping, Sequence
from urllib.parse import urlencode, urlsplit

from ._errors import WeirError
from ._models import JsonObject

Events = Generator[JsonObject]

_CONNECT_TIMEOUT_SECONDS = 10
_PAUSE_SECONDS_MAX = 2.0


class Transport:
    """Opens one connection for each request, so that threads can share it. It follows no redirects."""

    def __init__(self, urls: Sequence[str], token: str | None, ca: str | None, timeout: float, retry_for: float):
        self._urls = [urlsplit(url) for url in urls]
        if not self._urls:
            raise ValueError("at least one URL is required")
        for url in self._urls:
            if url.scheme not in {"http", "https"} or not url.hostname:
                raise ValueError(f"{url.geturl()!r} does not start with http://HOST or https://HOST")
            if token and url.scheme == "http" and not _is_loopback(url.hostname):
                raise ValueError(f"a token cannot be sent to {url.hostname} without TLS; use https://")
        self._headers = {"Content-Type": "application/json", "Connection": "close"}
        if token:
            self._headers["Authorization"] = f"Bearer {token.strip()}"
        uses_tls = any(url.scheme == "https" for url in self._urls)
        self._tls = ssl.create_default_context(cafile=ca) if uses_tls else None
        self._timeout = timeout
        self._retry_for = retry_for
        self._current = 0

    def send[T](
        self,
        read: Callable[[http.client.HTTPResponse], T],
        method: str,
        path: str,
        body: Mapping[str, object] | None = None,
        parameters: Mapping[str, object] | None = None,
        key: str | None = None,
    ) -> T:
        """Sends a request without the members and parameters that are `None`, and passes the response to `read`."""
        query = {
            name: str(value).lower() if isinstance(value, bool) else value
            for name, value in _present(parameters).items()
        }
        target = f"/api/v1/{path}" + (f"?{urlencode(query)}" if query else "")
        headers = self._headers if method == "GET" else {**self._headers, "Idempotency-Key": key or uuid.uuid4().hex}
        data = None if body is None else json.dumps(_present(body)).encode()
        deadline = None
        pause = 0.05
        while True:
            try:
                return read(self._open(method, target, data, headers))
            except ssl.SSLCertVerificationError as cause:
                hint = "Pass the cluster's CA certificate as `ca`."
                raise WeirError("UNAVAILABLE", "the server's certificate is not trusted", str(cause), hint) from cause
            except (OSError, http.client.HTTPException) as cause:
                error = WeirError("UNAVAILABLE", f"no response from {self._urls[self._current].netloc}", str(cause))
            except WeirError as rejection:
                if rejection.code not in {"NOT_LEADER", "UNAVAILABLE"}:
                    raise
                error = rejection
            deadline = deadline or time.monotonic() + self._retry_for
            if time.monotonic() >= deadline:
                raise error
            self._current = (self._current + 1) % len(self._urls)
            time.sleep(pause)
            pause = min(2 * pause, _PAUSE_SECONDS_MAX)

    def _open(self, method: str, target: str, data: bytes | None, headers: dict[str, str]) -> http.client.HTTPResponse:
        url = self._urls[self._current]
        connection = (
            http.client.HTTPSConnection(url.netloc, timeout=_CONNECT_TIMEOUT_SECONDS, context=self._tls)
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc, timeout=_CONNECT_TIMEOUT_SECONDS)
        )
        connection.connect()
        # The response has its own reference to the socket, which stays open until the response is closed.
        with connection.sock:
            connection.sock.settimeout(self._timeout)
            try:
                connection.request(method, url.path.rstrip("/") + target, data, headers)
            except (ConnectionError, ssl.SSLEOFError):
                pass  # The server may have rejected the request without reading its body, and sent the reason.
            response = connection.getresponse()
        if response.status != 200:
            raise _error_of(response)
        return response


def read_object(response: http.client.HTTPResponse) -> JsonObject:
    """Reads a JSON response."""
    with response:
        return dict(json.load(response))


def read_events(response: http.client.HTTPResponse) -> Events:
    """Yields the events of a streamed response up to `done`. Closing the generator closes the connection."""
    detail = None
    with response:
        try:
            while (line := response.readline()).endswith(b"\n"):
                event = json.loads(line)
                if event["type"] == "error":
                    raise WeirError.from_json(event["error"])
                yield event
                if event["type"] == "done":
                    return
        except (OSError, http.client.HTTPException) as cause:
            detail = str(cause)
    raise WeirError("UNAVAILABLE", "the connection ended before the result was complete", detail)


def _error_of(response: http.client.HTTPResponse) -> WeirError:
    with response:
        text = response.read().decode(errors="replace")
    try:
        return WeirError.from_json(json.loads(text)["error"])
    except (ValueError, KeyError, TypeError):
        # The response comes from a proxy or from the server's rate limit.
        code = "UNAVAILABLE" if response.status in {429, 502, 503, 504} else "INTERNAL"
        return WeirError(code, f"unexpected response with HTTP status {response.status}", text[:200])


def _present(members: Mapping[str, object] | None) -> dict[str, object]:
    return {name: value for name, value in (members or {}).items() if value is not None}


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
