"""Runs the job of a sink model.

A sink's table is declared before its first job is submitted, and only `drop_sink` drops it. The table therefore shows
that the destination has been written, even when the cluster no longer lists the job. A job starts with empty state only
if no sink's table has the same destination.
"""

import hashlib
import json
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from dbt_common.exceptions import DbtRuntimeError

import weir

from .catalog import SINK_COMMENT, Catalog, Kind, Name, Stored, is_sink
from .connections import Rejection, logger
from .models import Model, Outcome, drop_sink_command
from .text import identifier, identifiers, literal, options_of, tokens, with_clause

_START_SECONDS = 120
_DATASET_OPTIONS = ("stream", "topic", "path", "table-name", "index")
_SERVER_OPTIONS = ("properties.bootstrap.servers", "url", "hosts")

_declaration_lock = threading.Lock()
"""Keeps two new sinks of one run from claiming the same destination."""


class Sink:
    """A sink model with the script of its job."""

    def __init__(
        self,
        model: Model,
        client: weir.Client,
        query: str,
        *,
        options: Mapping[str, object],
        key: Sequence[str],
        settings: Mapping[str, object],
        from_now: bool,
    ) -> None:
        if "connector" not in options:
            raise DbtRuntimeError("A sink needs the options of its table, as in connector_options={'connector': …}.")
        self._model = model
        self._client = client
        self._from_now = from_now
        name = model.name
        columns = model.catalog.query_columns(name, query)
        items = [f"{identifier(column)} {type_name}" for column, type_name in columns.items()]
        items += [f"PRIMARY KEY ({identifiers(key)}) NOT ENFORCED"] if key else []
        self._definition = f"({', '.join(items)})\nCOMMENT {literal(SINK_COMMENT)}\n{with_clause(options)}"
        self._table = model.catalog.table_statement(name, self._definition)
        statements = [
            *(f"SET {literal(setting)} = {literal(value)}" for setting, value in sorted(settings.items())),
            f"CREATE TABLE {name.sql} {self._definition}",
            f"CREATE TEMPORARY VIEW dbt_model WITH ('dialect' = 'postgresql') AS\n{query.strip()}\n",
            f"INSERT INTO {name.sql} SELECT * FROM dbt_model",
        ]
        script = ";\n".join(statements)
        # The plan reflects the views, sources and columns that the script only names.
        with _api():
            plan = client.request("POST", "plans", {"sql": script, "namespace": model.catalog.namespace})["plan"]
        digest = hashlib.sha256(json.dumps([tokens(script), plan], sort_keys=True).encode()).hexdigest()
        self._header = f"-- dbt digest {digest[:32]}\n"
        self.script = f"{self._header}{script};\n"

    def deploy(self) -> Outcome:
        """Submits, updates or resumes the job."""
        catalog, name = self._model.catalog, self._model.name
        with _api():
            stored = catalog.find(name)
            job = find_job(self._client, name)
            is_declared = stored is not None and stored.kind is Kind.SINK
            if not is_declared and (job is None or job.has_ended):
                return self._submit(stored)
            if job is None:
                raise DbtRuntimeError(f"The cluster no longer lists the job of {name}. {self._restart_hint()}")
            if stored and not is_declared:
                self._model.drop_other_kind(stored, Kind.SINK)
            self._check_destination(stored)
            outcome = self._continue(job)
            if outcome is not Outcome.SUSPENDED and (stored is None or stored.statement != self._table):
                catalog.rows(f"CREATE OR REPLACE TABLE {name.sql} {self._definition}")
            return outcome

    def _submit(self, stored: Stored | None) -> Outcome:
        catalog, name = self._model.catalog, self._model.name
        with _declaration_lock:
            self._check_destination(None)
            if stored:
                self._model.drop_other_kind(stored, Kind.SINK)
            catalog.rows(f"CREATE TABLE {name.sql} {self._definition}")
        try:
            job = self._client.submit(self.script, name=str(name))
        except weir.WeirError as error:
            # After these errors, the cluster may have accepted the job.
            if error.code not in {"UNAVAILABLE", "NOT_LEADER", "TIMEOUT"}:
                catalog.rows(f"DROP TABLE {name.sql}")
            raise
        self._client.wait(job, until="running", timeout=_START_SECONDS)
        return Outcome.RECREATED if stored else Outcome.CREATED

    def _continue(self, job: weir.Job) -> Outcome:
        """Gives an existing job the script, with its state."""
        name = self._model.name
        is_current = self._client.versions(job)[0].sql.startswith(self._header)
        if job.state == "SUSPENDED":
            logger.warning(f"{name} stays as it is until you run `weir resume {job.name}`")
            return Outcome.SUSPENDED
        if job.state == "FINISHED":
            if is_current:
                return Outcome.UNCHANGED
            raise DbtRuntimeError(f"The job of {name} has finished, and cannot be changed. {self._restart_hint()}")
        has_ended = job.has_ended
        if has_ended:
            # The edit may be the repair of a failure. Other edits need an update, which can rebuild state.
            repair = self.script if job.state == "FAILED" and not is_current else None
            try:
                job = self._client.resume(job, repair, from_now=self._from_now and repair is not None)
            except weir.WeirError as error:
                raise Rejection(f"The job of {name} cannot be resumed: {error}\n{self._restart_hint()}") from error
            is_current = is_current or repair is not None
        if is_current:
            if job.state == "RESTARTING":
                logger.warning(f"the job of {name} is restarting: {job.failure}")
            else:
                self._client.wait(job, until="running", timeout=_START_SECONDS)
            return Outcome.RESUMED if has_ended else Outcome.UNCHANGED
        if has_ended:
            self._client.wait(job, until="running", timeout=_START_SECONDS)
        try:
            update = self._client.update(job, self.script, from_now=self._from_now)
        except weir.WeirError as error:
            remedy = "\nIn dbt, the flag --from-now is the config from_now=true." if "--from-now" in str(error) else ""
            raise Rejection(f"{error}{remedy}") from error
        for step in update.steps:
            if step["action"] != "kept":
                logger.info(f"{name}: {step['operator']} is {step['action']}: {step['detail']}")
        self._client.wait_for_update(job)
        return Outcome.UPDATED

    def _check_destination(self, stored: Stored | None) -> None:
        """Rejects a new destination that another sink has written."""
        catalog, name = self._model.catalog, self._model.name
        destination = _destination(self._table)
        if destination is None or (stored and _destination(stored.statement) == destination):
            return
        for schema in catalog.schemas():
            for other in (Name(schema, table) for table in sorted(catalog.connector_tables(schema))):
                statement = catalog.statement("TABLE", other)
                if other != name and is_sink(statement) and _destination(statement) == destination:
                    raise DbtRuntimeError(
                        f"{name} could repeat the rows that the sink {other} has written to the same destination. "
                        f"If you have renamed the model, give it the config alias='{other.table}' to continue its job. "
                        f"To write all rows again, run {drop_sink_command(other)} first."
                    )

    def _restart_hint(self) -> str:
        return f"A new job would write all rows again. To allow that, run {drop_sink_command(self._model.name)} first."


def drop_sink(catalog: Catalog, client: weir.Client, name: Name) -> None:
    """Ends the job of a sink with a snapshot, and drops its table. The destination keeps its rows."""
    stored = catalog.find(name)
    if stored is None or stored.kind is not Kind.SINK:
        raise DbtRuntimeError(f"There is no sink named {name}.")
    with _api():
        job = find_job(client, name)
        if job is not None and job.state == "RUNNING":
            client.stop(job)
        elif job is not None and not job.has_ended:
            client.suspend(job)
    catalog.rows(f"DROP TABLE {name.sql}")


def find_job(client: weir.Client, name: Name) -> weir.Job | None:
    """Returns the active job of a sink, or else its newest."""
    jobs = [job for job in client.jobs() if job.name == str(name)]
    if sum(not job.has_ended for job in jobs) > 1:
        raise DbtRuntimeError(f"Several jobs are named {name}. Stop all but one of them with `weir stop ID`.")
    return jobs[0] if jobs else None


def _destination(statement: str) -> list[str] | None:
    """Returns the values that identify a table's data, unless the table stores none."""
    options = options_of(statement)
    if options.keys().isdisjoint(_DATASET_OPTIONS):
        return None
    return [options.get(option, "").rstrip("/") for option in _DATASET_OPTIONS + _SERVER_OPTIONS]


@contextmanager
def _api() -> Iterator[None]:
    """Converts the errors of the HTTP API."""
    try:
        yield
    except weir.WeirError as error:
        raise Rejection(str(error)) from error
