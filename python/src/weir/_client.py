"""The operations on jobs, snapshots, tables and streams."""

import base64
import hashlib
import importlib.util
import os
import time
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Literal
from urllib.parse import quote

from ._errors import WeirError
from ._models import (
    Appended,
    Cutover,
    Job,
    JobUpdate,
    JobVersion,
    JsonObject,
    MaterializedTable,
    NewRecord,
    Record,
    Snapshot,
    TableDescription,
)
from ._results import Result, report_warnings
from ._transport import Events, Transport, read_events, read_object
from ._values import frame_rows, parameter

_PAGE_ITEMS = 1000
_POLL_SECONDS = 0.2
_BATCH_BYTES = 1 << 20
_ARTIFACT_PART_BYTES = 4 << 20
_RECORD_OVERHEAD_BYTES = 100


class Client:
    """A client of one cluster. Its methods raise `WeirError`.

    Args:
        url: The HTTP address of a JobManager, such as `http://127.0.0.1:6125`, or the addresses of several.
        token: An access token. The default is `WEIR_TOKEN`.
        ca: The file with the cluster's CA certificate. The default is `WEIR_CA`, or else the system's CAs.
        namespace: The namespace of jobs, snapshots and tables. The default is `WEIR_NAMESPACE`.
        timeout: The number of seconds for which a server may be silent before a request is retried.
        retry_for: The number of seconds for which a request is retried while the cluster is unavailable.
    """

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        token: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        namespace: str | None = None,
        timeout: float = 600,
        retry_for: float = 30,
    ) -> None:
        self._transport = Transport(
            [url] if isinstance(url, str) else url,
            os.environ.get("WEIR_TOKEN") if token is None else token,
            os.environ.get("WEIR_CA") if ca is None else os.fspath(ca),
            timeout,
            retry_for,
        )
        self._scope = {"namespace": namespace or os.environ.get("WEIR_NAMESPACE") or None}
        self._session: JsonObject | None = None

    def request(
        self,
        method: str,
        path: str,
        body: Mapping[str, object] | None = None,
        parameters: Mapping[str, object] | None = None,
        *,
        idempotency_key: str | None = None,
    ) -> JsonObject:
        """Calls any route that returns a JSON object. `path` is relative to `/api/v1/`."""
        return self._transport.send(read_object, method, path, body, parameters, idempotency_key)

    def submit(
        self,
        sql: str,
        *,
        name: str | None = None,
        parallelism: int | None = None,
        options: Mapping[str, str] | None = None,
        restore_from: Snapshot | str | None = None,
        allow_non_restored_state: bool = False,
        allow_duplicates: bool = False,
        job_index: int | None = None,
        idempotency_key: str | None = None,
    ) -> Job:
        """Submits a script, and returns when the cluster has accepted its job."""
        script = {
            **self._scope,
            "sql": sql,
            "name": name,
            "parallelism": parallelism,
            "options": dict(options or {}),
            "restore_from": None if restore_from is None else _id(restore_from),
            "allow_non_restored_state": allow_non_restored_state,
            "allow_duplicates": allow_duplicates,
            "job_index": job_index,
        }
        submitted = self.request("POST", "jobs", script, idempotency_key=idempotency_key)
        report_warnings(submitted)
        return self.job(submitted["id"])

    def upload(self, path: str | os.PathLike[str]) -> str:
        """Uploads a jar, a Python file or a ZIP archive, and returns its URI for `ADD JAR` or `python.files`."""
        contents = Path(path).read_bytes()
        digest = hashlib.sha256(contents).hexdigest()
        file = {**self._scope, "name": Path(path).name, "hash": digest, "bytes": len(contents)}
        progress = self.request("POST", "artifacts", file)
        while (offset := progress["stored_bytes"]) < len(contents):
            data = base64.b64encode(contents[offset : offset + _ARTIFACT_PART_BYTES]).decode()
            progress = self.request("POST", "artifacts", {**file, "offset": offset, "data": data})
        return str(progress["uri"])

    def job(self, job: Job | str) -> Job:
        """Returns the current state of a job."""
        return Job.from_json(self.request("GET", f"jobs/{_segment(job)}", None, self._scope)["job"])

    def jobs(self, *, states: Sequence[str] = ()) -> list[Job]:
        """Lists jobs: active ones first, then newest first."""
        return [Job.from_json(job) for job in self._list("jobs", "id", state=",".join(states))]

    def wait(
        self, job: Job | str, *, until: Literal["ended", "running"] = "ended", timeout: float | None = None
    ) -> Job:
        """Waits until a job has finished or stopped or, optionally, is running.

        Raises the job's error if it fails, `CANCELLED` if it is cancelled or suspended, and `TIMEOUT` after `timeout`
        seconds.
        """
        started = time.monotonic()
        while True:
            job = self.job(job)
            if job.state == "FAILED":
                raise job.failure or WeirError("INTERNAL", f"job {job.id} has failed")
            if job.state in {"CANCELLED", "SUSPENDED"}:
                raise WeirError("CANCELLED", f"job {job.id} was {job.state.lower()}")
            if job.has_ended or (until == "running" and job.state == "RUNNING"):
                return job
            if timeout is not None and time.monotonic() - started >= timeout:
                raise WeirError("TIMEOUT", f"job {job.id} is still {job.state}", "; ".join(job.raw["waiting_for"]))
            time.sleep(_POLL_SECONDS)

    def cancel(self, job: Job | str, *, idempotency_key: str | None = None) -> Job:
        """Ends a job, and deletes its checkpoints unless they are pinned or retained on cancellation."""
        return Job.from_json(self._control(job, "cancel", {}, idempotency_key)["job"])

    def suspend(self, job: Job | str) -> Job:
        """Ends a job without waiting for its sinks, and retains its latest checkpoint."""
        return Job.from_json(self._control(job, "suspend", {}, None)["job"])

    def resume(
        self,
        job: Job | str,
        sql: str | None = None,
        *,
        options: Mapping[str, str] | None = None,
        allow_non_restored_state: bool = False,
        from_now: bool = False,
        plan_only: bool = False,
        idempotency_key: str | None = None,
    ) -> Job:
        """Continues an ended job from its newest usable snapshot, optionally with a new script. Returns the new job.

        With `plan_only`, the request is only checked, and the ended job is returned.
        """
        body = {
            "sql": sql,
            "options": dict(options or {}),
            "allow_non_restored_state": allow_non_restored_state,
            "from_now": from_now,
            "plan_only": plan_only,
        }
        submitted = self._control(job, "resume", body, idempotency_key)
        report_warnings(submitted)
        return self.job(submitted["id"])

    def versions(self, job: Job | str) -> list[JobVersion]:
        """Lists the current script of a job and its most recent earlier ones, newest first."""
        versions = self.request("GET", f"jobs/{_segment(job)}/versions", None, self._scope)["items"]
        return [JobVersion.from_json(version) for version in versions]

    def update(
        self,
        job: Job | str,
        sql: str,
        *,
        options: Mapping[str, str] | None = None,
        plan_only: bool = False,
        from_now: bool = False,
        resume: bool = False,
        idempotency_key: str | None = None,
    ) -> JobUpdate:
        """Starts to replace the script of a running job, or only plans that. `wait_for_update` awaits the outcome.

        With `resume`, a job that has ended continues as a new job, whose id the result has.
        """
        body = {"sql": sql, "options": dict(options or {}), **_update_flags(plan_only, from_now, resume)}
        update = self._control(job, "update", body, idempotency_key)
        report_warnings(update)
        return JobUpdate.from_json(update)

    def rollback(
        self,
        job: Job | str,
        *,
        plan_only: bool = False,
        from_now: bool = False,
        resume: bool = False,
        idempotency_key: str | None = None,
    ) -> JobUpdate:
        """Like `update`, but returns the job to its previous version."""
        update = self._control(job, "rollback", _update_flags(plan_only, from_now, resume), idempotency_key)
        report_warnings(update)
        return JobUpdate.from_json(update)

    def resync(
        self,
        job: Job | str,
        *tables: str,
        prune: bool = False,
        plan_only: bool = False,
        idempotency_key: str | None = None,
    ) -> JobUpdate:
        """Starts an update that copies these CDC tables of a running job again, or all of them."""
        body = {"tables": tables, "prune": prune, "plan_only": plan_only}
        update = self._control(job, "resync", body, idempotency_key)
        report_warnings(update)
        return JobUpdate.from_json(update)

    def cutover(
        self, job: Job | str, *, plan_only: bool = False, skip_comparison: bool = False, allow_differences: bool = False
    ) -> Cutover:
        """Gives the targets of a replicated database the indexes and sequences of its source."""
        body = {"plan_only": plan_only, "skip_comparison": skip_comparison, "allow_differences": allow_differences}
        return Cutover.from_json(self._control(job, "cutover", body, None))

    def wait_for_update(self, job: Job | str, *, timeout: float | None = None) -> JobUpdate:
        """Waits until the latest update of a job has completed.

        Raises the update's error if it fails, `CANCELLED` if it is cancelled, and `TIMEOUT` after `timeout` seconds.
        """
        started = time.monotonic()
        while True:
            update = JobUpdate.from_json(self.request("GET", f"jobs/{_segment(job)}/update", None, self._scope))
            if update.state == "COMPLETED":
                return update
            if update.raw["failure"]:
                raise WeirError.from_json(update.raw["failure"])
            if update.state == "CANCELLED":
                raise WeirError("CANCELLED", f"update {update.number} of job {update.job_id} was cancelled")
            if timeout is not None and time.monotonic() - started >= timeout:
                raise WeirError("TIMEOUT", f"update {update.number} of job {update.job_id} is still {update.state}")
            time.sleep(_POLL_SECONDS)

    def import_jobs(self, *directories: str, dry_run: bool = False) -> list[JsonObject]:
        """Imports the jobs of a lost cluster as suspended jobs, and describes each job that was found."""
        imported = self.request("POST", "job-imports", {"directories": directories, "dry_run": dry_run})
        report_warnings(imported)
        return list(imported["jobs"])

    def rescale(self, job: Job | str, parallelism: int, *, idempotency_key: str | None = None) -> None:
        """Changes a job's parallelism, starting with its next attempt."""
        self._control(job, "rescale", {"parallelism": parallelism}, idempotency_key)

    def stop(
        self, job: Job | str, *, drain: bool = False, directory: str | None = None, idempotency_key: str | None = None
    ) -> Snapshot:
        """Takes a savepoint and stops the job."""
        return Snapshot.from_json(self._control(job, "stop", {"drain": drain, "directory": directory}, idempotency_key))

    def savepoint(
        self,
        job: Job | str,
        *,
        name: str | None = None,
        note: str | None = None,
        labels: Mapping[str, str] | None = None,
        pinned: bool = False,
        directory: str | None = None,
        idempotency_key: str | None = None,
    ) -> Snapshot:
        """Takes a savepoint, and returns when it is complete."""
        body = {"name": name, "note": note, "labels": dict(labels or {}), "pinned": pinned, "directory": directory}
        return Snapshot.from_json(self._control(job, "savepoints", body, idempotency_key))

    def snapshot(self, snapshot: Snapshot | str) -> Snapshot:
        """Returns the current state of a snapshot."""
        return Snapshot.from_json(self.request("GET", f"snapshots/{_segment(snapshot)}", None, self._scope))

    def snapshots(
        self, *, job: Job | str | None = None, kind: Literal["checkpoint", "savepoint"] | None = None
    ) -> list[Snapshot]:
        """Lists snapshots, newest first."""
        items = self._list("snapshots", "id", job=None if job is None else _id(job), kind=kind)
        return [Snapshot.from_json(snapshot) for snapshot in items]

    def delete_snapshot(self, snapshot: Snapshot | str, *, force: bool = False) -> None:
        """Deletes a snapshot and its files."""
        self.request("DELETE", f"snapshots/{_segment(snapshot)}", None, {**self._scope, "force": force})

    def execute(
        self, sql: str, parameters: Sequence[object] | None = None, *, idempotency_key: str | None = None
    ) -> Job | None:
        """Executes CREATE, DROP, SET, INSERT or a similar statement. Returns the job of an INSERT.

        Settings and temporary tables apply to this client's later calls of `execute` and `query`. `parameters` has the
        values of the `?` placeholders.
        """
        job_id = None
        with closing(self._statement({"sql": sql}, parameters, idempotency_key)) as events:
            for event in events:
                report_warnings(event)
                if event["type"] == "job":
                    if event["is_query"]:
                        raise WeirError("INVALID_ARGUMENT", "the statement is a query", hint="Use query().")
                    job_id = event["id"]
                elif event["type"] == "done":
                    self._update_session(event)
        return None if job_id is None else self.job(job_id)

    def query(
        self,
        sql: str,
        parameters: Sequence[object] | None = None,
        *,
        max_rows: int | None = None,
        options: Mapping[str, str] | None = None,
    ) -> Result:
        """Starts a SELECT, SHOW or DESCRIBE statement, whose result has at most `max_rows` rows or changes.

        `parameters` has the values of the `?` placeholders.
        """
        _require_arrow()
        if max_rows is not None and max_rows < 0:
            raise WeirError("INVALID_ARGUMENT", "max_rows is negative")
        session = self._session

        def update_session(done: JsonObject) -> None:
            # A result that is read late must not undo the statements that have run since its query.
            if self._session == session:
                self._update_session(done)

        body = {"sql": sql, "encoding": "arrow", "options": dict(options or {})}
        return Result(self._statement(body, parameters), max_rows, update_session)

    def query_snapshot(self, snapshot: Snapshot | str, sql: str, *, max_rows: int | None = None) -> Result:
        """Starts a query over the state tables of a snapshot."""
        _require_arrow()
        body = {"sql": sql, "encoding": "arrow", "max_rows": max_rows}
        events = self._transport.send(read_events, "POST", f"snapshots/{_segment(snapshot)}/query", body, self._scope)
        return Result(events, None, self._update_session)

    def tables(self) -> list[str]:
        """Lists the names of the persistent tables in the default database."""
        return [table["name"] for table in self._list("tables", "name")]

    def materialized_tables(self) -> list[MaterializedTable]:
        """Lists the materialized tables, materialized views and writable tables of all databases, ordered by name."""
        return [MaterializedTable.from_json(table) for table in self._list("materialized-tables", "name")]

    def describe_table(self, table: MaterializedTable | str) -> TableDescription:
        """Describes a materialized table. Outside the default database, its name is `DATABASE.TABLE`."""
        name, scope = (table, self._scope) if isinstance(table, str) else (table.name, {"namespace": table.namespace})
        return TableDescription.from_json(self.request("GET", f"materialized-tables/{_segment(name)}", None, scope))

    def streams(self) -> list[str]:
        """Lists the names of streams."""
        return [stream["name"] for stream in self._list("streams", "name")]

    def create_stream(
        self,
        stream: str,
        *,
        partitions: int = 1,
        retention_bytes: int | None = None,
        retention_ms: int | None = None,
        compact: bool = False,
    ) -> None:
        """Creates the stream `NAMESPACE/NAME`, unless it exists with these options."""
        body = {"partitions": partitions, "retention_bytes": retention_bytes, "retention_ms": retention_ms}
        # A server of an earlier release rejects a member that it does not know.
        self.request("PUT", _stream_path(stream), {**body, "compact": True} if compact else body)

    def set_retention(
        self, stream: str, *, compact: bool, retention_bytes: int | None = None, retention_ms: int | None = None
    ) -> None:
        """Replaces all retention settings of a stream."""
        body = {"retention_bytes": retention_bytes, "retention_ms": retention_ms, "compact": compact}
        self.request("PUT", f"{_stream_path(stream)}/retention", body)

    def delete_stream(self, stream: str, *, force: bool = False) -> None:
        """Deletes a stream if it exists."""
        self.request("DELETE", _stream_path(stream), None, {"force": force})

    def append(self, stream: str, records: Iterable[object], *, idempotency_key: str | None = None) -> Appended:
        """Appends values, `NewRecord`s or a data frame's rows in batches of about 1 MiB.

        Returns their number, whose attribute `position` covers all batches.
        """
        if isinstance(records, str | bytes | Mapping):
            raise TypeError("expected a sequence of records, such as [record]")
        count = 0
        ends: dict[int, int] = {}
        for index, batch in enumerate(_batches(frame_rows(records) or records)):
            key = None if idempotency_key is None else f"{idempotency_key}-{index}"
            body = {"records": batch, "base64": True}
            reply = self.request("POST", f"{_stream_path(stream)}/records", body, idempotency_key=key)
            count += reply["records"]
            for block in reply["partitions"]:
                ends[block["partition"]] = max(ends.get(block["partition"], 0), block["offset"] + block["records"])
        appended = Appended(count)
        appended.position = f"{stream}:" + ",".join(f"{partition}={end}" for partition, end in sorted(ends.items()))
        return appended

    def wait_for_append(self, position: Appended | str) -> None:
        """Waits for up to a minute until the namespace's materialized tables show the records of an append."""
        text = position if isinstance(position, str) else position.position
        self.execute("WAIT FOR '{}'".format(text.replace("'", "''")))

    def read(
        self,
        stream: str,
        *,
        partition: int | None = None,
        offsets: Mapping[int, int] | None = None,
        limit: int | None = None,
        follow: bool = False,
    ) -> Generator[Record]:
        """Yields committed records, starting at the `offsets` of their partitions or at the oldest records."""
        start = ",".join(f"{number}={offset}" for number, offset in (offsets or {}).items())
        parameters = {"partition": partition, "from": start, "limit": limit, "follow": follow}
        path = f"{_stream_path(stream)}/records"
        with closing(self._transport.send(read_events, "GET", path, None, parameters)) as events:
            for event in events:
                yield from map(Record.from_json, event.get("records", []))

    def _control(self, job: Job | str, action: str, body: Mapping[str, object], key: str | None) -> JsonObject:
        return self.request("POST", f"jobs/{_segment(job)}/{action}", body, self._scope, idempotency_key=key)

    def _statement(
        self, body: Mapping[str, object], parameters: Sequence[object] | None, key: str | None = None
    ) -> Events:
        body = {**body, **self._scope, "session": self._session}
        if isinstance(parameters, str | bytes | Mapping):
            raise TypeError("expected a sequence of parameters, such as [value]")
        if parameters is not None:
            body["parameters"] = [parameter(value) for value in parameters]
        return self._transport.send(read_events, "POST", "statements", body, None, key)

    def _update_session(self, done: JsonObject) -> None:
        self._session = done["session"] or self._session

    def _list(self, path: str, identifier: str, **filters: object) -> list[JsonObject]:
        """Fetches all pages. An item that moves to the next page in the meantime is returned only once."""
        items: dict[str, JsonObject] = {}
        offset = 0
        while True:
            page = self.request("GET", path, None, {**self._scope, **filters, "offset": offset, "limit": _PAGE_ITEMS})
            items.update((item[identifier], item) for item in page["items"])
            offset += _PAGE_ITEMS
            if offset >= page["total"]:
                return list(items.values())


def _id(resource: Job | Snapshot | str) -> str:
    return resource if isinstance(resource, str) else resource.id


def _update_flags(plan_only: bool, from_now: bool, resume: bool) -> JsonObject:
    # An earlier server rejects a field that it does not know.
    return {"plan_only": plan_only, "from_now": from_now, **({"resume": True} if resume else {})}


def _segment(resource: Job | Snapshot | str) -> str:
    return quote(_id(resource), safe="")


def _stream_path(stream: str) -> str:
    namespace, _, name = stream.partition("/")
    if not namespace or not name:
        raise ValueError(f"{stream!r} does not have the form NAMESPACE/NAME")
    return f"streams/{_segment(namespace)}/{_segment(name)}"


def _batches(records: Iterable[object]) -> Iterator[list[JsonObject]]:
    batch: list[JsonObject] = []
    batch_bytes = 0
    for record in records:
        encoded = (record if isinstance(record, NewRecord) else NewRecord(record)).to_json()
        size = len(encoded["value"]) + len(encoded["key"] or "") + _RECORD_OVERHEAD_BYTES
        if batch and batch_bytes + size > _BATCH_BYTES:
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(encoded)
        batch_bytes += size
    if batch:
        yield batch


def _require_arrow() -> None:
    if importlib.util.find_spec("pyarrow") is None:
        raise ImportError("queries require pyarrow; install it with `pip install pyarrow`")
