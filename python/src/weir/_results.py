"""Turns the events of a query into Arrow tables, data frames and changes."""

from __future__ import annotations

import base64
import itertools
import warnings
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Self

from ._errors import WeirError
from ._models import JsonObject
from ._transport import Events

if TYPE_CHECKING:
    import pandas
    import pyarrow


class Result:
    """The result of a running query, which can be read once. Closing it cancels the query."""

    def __init__(self, events: Events, has_row_limit: bool, on_done: Callable[[JsonObject], None]) -> None:
        first = next(events)
        self._close = events.close
        self._events: Iterator[JsonObject] | None = itertools.chain([first], events)
        self._job = first if first["type"] == "job" else {}
        self._has_row_limit = has_row_limit
        self._on_done = on_done
        self.job_id: str | None = self._job.get("id")
        self.truncated = False
        """Whether the query ended because it reached `max_rows`."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection, which cancels the query if it is still running."""
        self._events = None
        self._close()

    def changes(self) -> Iterator[tuple[str, JsonObject]]:
        """Yields each row as it arrives, with its kind of change: `+I`, `-U`, `+U` or `-D`."""
        for table, kinds in self._batches():
            yield from zip(kinds, self._visible(table).to_pylist(), strict=True)

    def to_arrow(self) -> pyarrow.Table:
        """Waits for the query to end, and returns its sorted rows with all updates and deletions applied."""
        import pyarrow

        has_changes = self._job.get("has_changes", False)
        ends_at_limit = self._job.get("limit") is not None and not has_changes
        if self._job.get("is_endless") and not (self._has_row_limit or ends_at_limit):
            self.close()
            raise WeirError("INVALID_ARGUMENT", "the query is unbounded", hint="Pass max_rows, or use changes().")
        batches = list(self._batches())
        if not batches:
            return pyarrow.table({})
        table = pyarrow.concat_tables([table for table, _ in batches])
        if has_changes:
            kinds = [kind for _, kinds in batches for kind in kinds]
            live = _live_rows(table, kinds, self._job["volatile_columns"])
            table = table.take(pyarrow.array(live, pyarrow.int64()))
        # The sort is stable, so sorting by the last key first gives each key its own placement of nulls.
        for key in reversed(self._job.get("order", [])):
            table = table.take(_sort_indices(table.column(key["column"]).combine_chunks(), key))
        return self._visible(table)

    def to_pandas(self) -> pandas.DataFrame:
        """Like `to_arrow`. The columns keep their Arrow types, so that integers with nulls do not become floats."""
        import pandas

        return self.to_arrow().to_pandas(types_mapper=pandas.ArrowDtype)

    def _batches(self) -> Iterator[tuple[pyarrow.Table, list[str]]]:
        import pyarrow

        if self._events is None:
            raise ValueError("the result has already been read or closed")
        events = self._events
        self._events = None
        with self:
            for event in events:
                report_warnings(event)
                if event["type"] == "arrow":
                    table = pyarrow.ipc.open_stream(base64.b64decode(event["data"])).read_all()
                    yield table, event["changes"] or ["+I"] * table.num_rows
                elif event["type"] == "done":
                    self.truncated = event["truncated"]
                    self._on_done(event)
                    if event["objects"] and not self._job:
                        yield pyarrow.Table.from_pylist(event["objects"]), ["+I"] * len(event["objects"])

    def _visible(self, table: pyarrow.Table) -> pyarrow.Table:
        return table.select(range(table.num_columns - self._job.get("hidden_columns", 0)))


def report_warnings(response: JsonObject) -> None:
    """Passes the cluster's warnings to Python's warning system."""
    for warning in response.get("warnings", []):
        warnings.warn(warning, stacklevel=3)


def _sort_indices(values: pyarrow.Array, key: JsonObject) -> pyarrow.Array:
    """Returns the indices of a stable sort by one key of ORDER BY."""
    import pyarrow.compute

    options = pyarrow.compute.ArraySortOptions(
        order="descending" if key["descending"] else "ascending",
        null_placement="at_start" if key["nulls_first"] else "at_end",
    )
    indices = pyarrow.compute.array_sort_indices(values, options=options)
    if pyarrow.types.is_floating(values.type):
        # Arrow places NaN next to the nulls, but in SQL it is greater than every other number.
        is_nan = pyarrow.compute.is_nan(values.take(indices))
        indices = indices.take(pyarrow.compute.array_sort_indices(is_nan, options=options))
    return indices


def _live_rows(table: pyarrow.Table, kinds: list[str], volatile_columns: list[int]) -> list[int]:
    """Returns the indices of the rows that no retraction removes. A retraction can arrive before its row."""
    # Representations are hashable for nested values too, and make NaN equal to itself.
    rows = list(zip(*(map(repr, column.to_pylist()) for column in table.columns), strict=True))
    live: defaultdict[tuple[str, ...], list[int]] = defaultdict(list)
    early_retractions: Counter[tuple[str, ...]] = Counter()
    for index, (row, kind) in enumerate(zip(rows, kinds, strict=True)):
        key = tuple(value for column, value in enumerate(row) if column not in volatile_columns)
        group = live[key]
        if kind.startswith("+") and early_retractions[key]:
            early_retractions[key] -= 1
        elif kind.startswith("+"):
            group.append(index)
        elif group:
            # Remove a row whose volatile values match too, or else the oldest row.
            del group[next((at for at in reversed(range(len(group))) if rows[group[at]] == row), 0)]
        else:
            early_retractions[key] += 1
    return sorted(itertools.chain.from_iterable(live.values()))
