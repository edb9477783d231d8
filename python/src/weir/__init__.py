"""A client for Weir's HTTP API. Start with `Client`."""

from ._client import Client
from ._errors import WeirError
from ._models import Job, JobUpdate, JobVersion, NewRecord, Record, Snapshot
from ._results import Result

__all__ = ["Client", "Job", "JobUpdate", "JobVersion", "NewRecord", "Record", "Result", "Snapshot", "WeirError"]
