"""Reads and writes the frames of the worker protocol, and reports the progress of long requests."""

from __future__ import annotations

import fcntl
import json
import os
import struct
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

REQUEST_DESCRIPTOR = 3
RESPONSE_DESCRIPTOR = 4
PIPE_BYTES = 1 << 18
PROGRESS_SECONDS = 0.25
FRAME_LENGTHS = struct.Struct("<II")
BUFFER_LENGTH = struct.Struct("<Q")

Buffers = Iterator[memoryview]


class Channel:
    """The pipes to the server."""

    def __init__(self) -> None:
        for descriptor in (REQUEST_DESCRIPTOR, RESPONSE_DESCRIPTOR):
            os.set_inheritable(descriptor, False)
            # Larger pipes only save context switches.
            with suppress(AttributeError, OSError):
                fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        self._requests = os.fdopen(REQUEST_DESCRIPTOR, "rb")
        self._responses = os.fdopen(RESPONSE_DESCRIPTOR, "wb")
        self._lock = threading.Lock()
        self._results: list[Any] = []
        # The requests that have arrived while the worker waited for an answer.
        self._deferred: deque[tuple[dict[str, Any], Buffers]] = deque()
        threading.Thread(target=self._report_progress, daemon=True).start()

    def requests(self) -> Iterator[tuple[dict[str, Any], Buffers]]:
        """Yields the header and the buffers of each request."""
        while request := self._deferred.popleft() if self._deferred else self._receive():
            yield request

    def ask(self, header: dict[str, Any], buffers: Iterable[bytes]) -> tuple[dict[str, Any], Buffers]:
        """Asks for entries of a view, and returns the server's answer."""
        self.send(header, buffers)
        while frame := self._receive():
            if frame[0]["request"] == "entries":
                return frame
            self._deferred.append(frame)
        raise EOFError("the server has closed the pipe")

    def _receive(self) -> tuple[dict[str, Any], Buffers] | None:
        lengths = self._requests.read(FRAME_LENGTHS.size)
        if not lengths:
            return None
        header_bytes, body_bytes = FRAME_LENGTHS.unpack(lengths)
        header = json.loads(self._requests.read(header_bytes))
        return header, split_buffers(memoryview(self._requests.read(body_bytes)))

    def send(self, header: dict[str, Any], buffers: Iterable[bytes] = ()) -> None:
        text = json.dumps(header, ensure_ascii=False).encode(errors="replace")
        body: list[bytes] = []
        for buffer in buffers:
            body += (BUFFER_LENGTH.pack(len(buffer)), buffer, bytes(-len(buffer) % 8))
        with self._lock:
            self._responses.write(b"".join([FRAME_LENGTHS.pack(len(text), sum(map(len, body))), text, *body]))
            self._responses.flush()

    def collect(self, calls: Iterable[Any], count: int) -> list[Any]:
        """Returns the results of `count` calls. Another thread watches the list grow, which costs the calls nothing."""
        results = self._results
        try:
            results.extend(calls)
        finally:
            self._results = []
        if len(results) != count:
            raise RuntimeError("the function raised StopIteration")
        return results

    def _report_progress(self) -> None:
        reported = (self._results, 0)
        while True:
            time.sleep(PROGRESS_SECONDS)
            results = self._results
            if results is not reported[0] or len(results) != reported[1]:
                reported = (results, len(results))
                self.send({"response": "progress"})


def split_buffers(body: memoryview) -> Buffers:
    while body:
        (length,) = BUFFER_LENGTH.unpack_from(body)
        end = BUFFER_LENGTH.size + length
        yield body[BUFFER_LENGTH.size : end]
        body = body[end + -length % 8 :]
