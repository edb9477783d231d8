"""Tests the client's handling of broken connections, against a scripted server."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

from support import connect, raises


@contextmanager
def scripted_server(*responses):
    """Yields a client of a server that sends these responses, and the path and idempotency key of each request."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"] or 0))
            received.append((self.path, self.headers["Idempotency-Key"]))
            self.wfile.write(responses[len(received) - 1])

        do_GET = do_POST

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield connect("", f"http://127.0.0.1:{server.server_port}/prefix/"), received
        server.shutdown()


def test_retries_use_the_same_idempotency_key():
    cut_off = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"
    responses = [b"", b"HTTP/1.1 502 Bad Gateway\r\n\r\n", cut_off, b"HTTP/1.1 200 OK\r\n\r\n{}"]
    with scripted_server(*responses) as (client, received):
        assert client.request("POST", "jobs") == {}
    key = received[0][1]
    assert key and received == [("/prefix/api/v1/jobs", key)] * 4


def test_a_stream_without_its_last_event_is_an_error():
    with scripted_server(b'HTTP/1.1 200 OK\r\n\r\n{"type":"heartbeat"}\n') as (client, _), raises("UNAVAILABLE"):
        list(client.read("a/b"))


def test_the_position_of_an_append_covers_all_of_its_batches():
    def reply(partition, offset):
        body = {"records": 1, "partitions": [{"partition": partition, "offset": offset, "records": 1}]}
        return b"HTTP/1.1 200 OK\r\n\r\n" + json.dumps(body).encode()

    with scripted_server(reply(1, 4), reply(0, 7), reply(1, 9)) as (client, _):
        appended = client.append("a/b", ["x" * 600_000] * 3)
    assert (appended, appended.position) == (3, "a/b:0=8,1=10")
