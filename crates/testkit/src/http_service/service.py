"""An HTTP/1.1 server that answers by rules and records its requests. It runs in the directory of its files.

Usage: service.py PORT [CERTIFICATE_FILE CLIENT_CA_FILE]

`rules.json` is a list of objects. The first rule whose regular expression `match` is found in "METHOD TARGET BODY"
decides, and without one the response is an empty 200. A rule may have these members:

- `status`, `headers` and `body`, in which `\\1` stands for a group of the match. The status 0 closes the connection.
- `times`: the number of requests to which the rule applies.
- `gate`: no response is sent until this many requests have been in flight at once.
- `delay`: the seconds that a response takes.

Each request is appended to `requests.jsonl` when it arrives.
"""

import asyncio
import json
import re
import ssl
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any, TextIO


class Service:
    def __init__(self, log: TextIO) -> None:
        self.log = log
        # A kill may have left an incomplete line.
        self.log.write("\n")
        self.uses: Counter[str] = Counter()
        self.in_flight = 0
        self.in_flight_max = 0
        self.arrival = asyncio.Condition()

    def choose(self, request: str) -> tuple[dict[str, Any], str]:
        for rule in json.loads(Path("rules.json").read_text()):
            found = re.search(rule.get("match", ""), request)
            if found and self.uses[str(rule)] < rule.get("times", sys.maxsize):
                self.uses[str(rule)] += 1
                return rule, found.expand(rule.get("body", ""))
        return {}, ""

    async def exchange(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> bool:
        first, *lines = (
            (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        )
        method, target, _ = first.split(" ")
        headers = {
            name.lower(): value.strip()
            for name, value in (line.split(":", 1) for line in lines)
        }
        body = (
            await reader.readexactly(int(headers.get("content-length", 0)))
        ).decode()
        rule, content = self.choose(f"{method} {target} {body}")
        status = rule.get("status", 200)
        self.in_flight += 1
        self.in_flight_max = max(self.in_flight_max, self.in_flight)
        entry = {
            "method": method,
            "target": target,
            "headers": headers,
            "body": body,
            "status": status,
        }
        entry |= {"in_flight": self.in_flight, "seconds": time.monotonic()}
        entry |= {"has_certificate": bool(writer.get_extra_info("peercert"))}
        self.log.write(json.dumps(entry) + "\n")
        async with self.arrival:
            self.arrival.notify_all()
            await self.arrival.wait_for(
                lambda: self.in_flight_max >= rule.get("gate", 0)
            )
        await asyncio.sleep(rule.get("delay", 0))
        self.in_flight -= 1
        if status != 0:
            fields = {
                "Content-Length": len(content.encode()),
                **rule.get("headers", {}),
            }
            head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
            writer.write(f"HTTP/1.1 {status} Status\r\n{head}\r\n{content}".encode())
        return bool(status != 0)

    async def serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            while await self.exchange(reader, writer):
                await writer.drain()
        except (asyncio.IncompleteReadError, OSError):
            pass
        finally:
            writer.close()


async def main(log: TextIO) -> None:
    tls = None
    if len(sys.argv) > 2:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(sys.argv[2])
        tls.load_verify_locations(sys.argv[3])
        tls.verify_mode = ssl.CERT_OPTIONAL
    server = await asyncio.start_server(
        Service(log).serve, "127.0.0.1", int(sys.argv[1]), ssl=tls, backlog=1024
    )
    await server.serve_forever()


with Path("requests.jsonl").open("a", buffering=1) as requests:
    asyncio.run(main(requests))
