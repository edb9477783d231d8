"""A client for Weir's HTTP API. Start with `Client`."""

from ._client import Client
from ._errors import WeirError
from ._models import (
    Appended,
    Cutover,
    Job,
    JobUpdate,
    JobVersion,
    LineageObject,
    MaterializedTable,
    NewRecord,
    Record,
    Snapshot,
    TableCondition,
    TableDescription,
)
from ._results import Result

__all__ = [
    "Appended",
    "Client",
    "Cutover",
    "Job",
    "JobUpdate",
    "JobVersion",
    "LineageObject",
    "MaterializedTable",
    "NewRecord",
    "Record",
    "Result",
    "Snapshot",
    "TableCondition",
    "TableDescription",
    "WeirError",
]
