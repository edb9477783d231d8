"""Jobs, snapshots, materialized tables and records."""

import base64
import json
from dataclasses import dataclass, field, fields, replace
from typing import Any, Self

from ._errors import WeirError
from ._values import record_member

JsonObject = dict[str, Any]


@dataclass(frozen=True)
class _Resource:
    raw: JsonObject = field(repr=False, compare=False)
    """All members of the API's response."""

    @classmethod
    def from_json(cls, raw: JsonObject) -> Self:
        """Converts an object of the API."""
        return cls(raw=raw, **{member.name: raw[member.name] for member in fields(cls) if member.name != "raw"})


@dataclass(frozen=True)
class Job(_Resource):
    """A job at the time of a request."""

    id: str
    name: str
    namespace: str
    owner: str
    state: str
    parallelism: int
    attempt: int

    @property
    def has_ended(self) -> bool:
        """Whether the job is in a final state."""
        return self.state in {"FINISHED", "STOPPED", "SUSPENDED", "CANCELLED", "FAILED"}

    @property
    def failure(self) -> WeirError | None:
        """The job's most recent failure."""
        return WeirError.from_json(self.raw["failure"]) if self.raw["failure"] else None


@dataclass(frozen=True)
class JobVersion(_Resource):
    """A script of a job and the settings that override it, with their secrets masked."""

    number: int
    cause: str
    since_ms: int
    sql: str
    options: dict[str, str]


@dataclass(frozen=True)
class JobUpdate(_Resource):
    """The plan or the progress of an update. Each step has the members `operator`, `action` and `detail`."""

    job_id: str
    number: int
    state: str
    steps: list[dict[str, str]]


@dataclass(frozen=True)
class Cutover(_Resource):
    """A cutover, whose steps have the members `object`, `outcome`, `statements`, `error` and `warnings`."""

    job_id: str
    steps: list[JsonObject]


@dataclass(frozen=True)
class Snapshot(_Resource):
    """A checkpoint or savepoint at the time of a request."""

    id: str
    kind: str
    name: str
    job: str
    owner: str
    state: str
    directory: str
    bytes: int
    rows: int
    pinned: bool
    labels: dict[str, str]


@dataclass(frozen=True)
class TableCondition(_Resource):
    """The reason why a table is not current. `kind` is `ERROR`, `STALE` or `BUILDING`."""

    kind: str
    message: str


@dataclass(frozen=True)
class MaterializedTable(_Resource):
    """A materialized table, a materialized view or a writable table at the time of a request."""

    name: str
    namespace: str
    state: str
    job: str
    group: str | None
    freshness_ms: int | None
    refreshed_at_ms: int | None
    may_read: bool
    condition: TableCondition | None
    """`None` if the table is current, or if the user may not read it."""

    @classmethod
    def from_json(cls, raw: JsonObject) -> Self:
        """Converts an object of the API."""
        condition = TableCondition.from_json(raw["condition"]) if raw["condition"] else None
        return replace(super().from_json(raw), condition=condition)


@dataclass(frozen=True)
class LineageObject(_Resource):
    """An input or a dependant. `kind` is `MATERIALIZED_TABLE`, `TABLE`, `VIEW`, `FUNCTION` or `JOB`."""

    kind: str
    name: str
    job: str | None
    """The id, if the object is a job."""


@dataclass(frozen=True)
class TableDescription(_Resource):
    """A materialized table with its columns and its lineage."""

    table: MaterializedTable
    owner: str
    is_writable: bool
    columns: dict[str, str]
    """The SQL type of each column, in the table's order."""
    key: list[str]
    indexes: dict[str, list[str]]
    """The columns of each index. `raw` also has their directions."""
    inputs: list[LineageObject]
    dependants: list[LineageObject]

    @classmethod
    def from_json(cls, raw: JsonObject) -> Self:
        """Converts an object of the API."""
        return replace(
            super().from_json(raw),
            table=MaterializedTable.from_json(raw["table"]),
            columns={column["name"]: column["type"] for column in raw["columns"]},
            indexes={index["name"]: [column["name"] for column in index["columns"]] for index in raw["indexes"]},
            inputs=[LineageObject.from_json(item) for item in raw["inputs"]],
            dependants=[LineageObject.from_json(item) for item in raw["dependants"]],
        )


class Appended(int):
    """The number of records that `Client.append` has appended, with their position."""

    position: str
    """The position after these records, for `Client.wait_for_append` or the statement `WAIT FOR`."""


@dataclass(frozen=True)
class NewRecord:
    """A record to append. A value that is neither bytes nor a string is encoded as JSON."""

    value: object
    key: bytes | str | None = None
    partition: int | None = None
    event_time_ms: int | None = None

    def to_json(self) -> JsonObject:
        """Returns the record for a request whose keys and values are in Base64."""
        return {
            "value": _encode(self.value),
            "key": None if self.key is None else _encode(self.key),
            "partition": self.partition,
            "event_time_ms": self.event_time_ms,
        }


@dataclass(frozen=True)
class Record:
    """A record that was read from a stream."""

    partition: int
    offset: int
    key: bytes | None
    value: bytes
    event_time_ms: int | None

    @classmethod
    def from_json(cls, raw: JsonObject) -> Self:
        """Converts a record of the API."""
        key = None if raw["key"] is None else _decode(raw, "key")
        return cls(raw["partition"], raw["offset"], key, _decode(raw, "value"), raw["event_time_ms"])

    def json(self) -> Any:
        """Parses the value as JSON."""
        return json.loads(self.value)


def _encode(value: object) -> str:
    if not isinstance(value, bytes | str):
        value = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=record_member)
    return base64.b64encode(value.encode() if isinstance(value, str) else value).decode()


def _decode(record: JsonObject, member: str) -> bytes:
    exact = record.get(f"{member}_base64")
    return str(record[member]).encode() if exact is None else base64.b64decode(exact)
