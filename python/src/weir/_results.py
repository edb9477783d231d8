"""Turns the events of a query into Arrow tables, data frames and changes."""

import base64
import itertools
import warnings
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Self

from ._changelog import LiveRows
from ._errors import WeirError
from ._models import JsonObject
from ._transport import Events

if TYPE_CHECKING:
    import pandas
    import pyarrow


class Result:
    """The result of a running query, which can be read once. Closing it cancels the query."""

    def __init__(self, events: Events, max_rows: int | None, on_done: Callable[[JsonObject], None]) -> None:
        first = next(events)
        self._close = events.close
        self._events: Iterator[JsonObject] | None = itertools.chain([first], events)
        self._job = first if first["type"] == "job" else {}
        self._max_rows = max_rows
        self._on_done = on_done
        self.job_id: str | None = self._job.get("id")
        self.truncated = False
        """Whether `max_rows` ended the query or shortened its result."""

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
        for table, kinds in self._batches(self._max_rows):
            yield from zip(kinds, self._visible(table).to_pylist(), strict=True)

    def to_arrow(self) -> pyarrow.Table:
        """Waits for the query to end, and returns its sorted rows with all updates and deletions applied."""
        import pyarrow

        has_changes = self._job.get("has_changes", False)
        is_endless = self._job.get("is_endless", False)
        ends_at_limit = self._job.get("limit") is not None and not has_changes
        if is_endless and self._max_rows is None and not ends_at_limit:
            self.close()
            raise WeirError("INVALID_ARGUMENT", "the query is unbounded", hint="Pass max_rows, or use changes().")
        if has_changes:
            rows = LiveRows(self._job["volatile_columns"])
            # The early changes of a bounded query are provisional, so the limit applies to its final rows.
            for table, kinds in self._batches(self._max_rows if is_endless else None):
                # Half of an update would remove its row from the result.
                count = len(kinds) - (self.truncated and kinds[-1:] == ["-U"])
                rows.apply(table.slice(0, count), kinds[:count])
            table = rows.compact()
        elif self._max_rows is not None and self._job.get("order") and not is_endless:
            table = self._leading_rows(self._max_rows)
        else:
            tables = [table for table, _ in self._batches(self._max_rows)]
            table = pyarrow.concat_tables(tables) if tables else pyarrow.table({})
        if not table.num_columns:
            return table
        table = self._sorted(table)
        if self._max_rows is not None and table.num_rows > self._max_rows:
            self.truncated = True
            table = table.slice(0, self._max_rows)
        return self._visible(table)

    def _leading_rows(self, count: int) -> pyarrow.Table:
        """Reads all rows, and keeps more than `count` of the first ones in the query's order, if there are that many."""
        import pyarrow

        kept: list[pyarrow.Table] = []
        for table, _ in self._batches(None):
            kept.append(table)
            if sum(map(len, kept)) > 2 * count:
                kept = [self._sorted(pyarrow.concat_tables(kept)).slice(0, count + 1)]
        return pyarrow.concat_tables(kept) if kept else pyarrow.table({})

    def _sorted(self, table: pyarrow.Table) -> pyarrow.Table:
        # The sort is stable, so sorting by the last key first gives each key its own placement of nulls.
        for key in reversed(self._job.get("order", [])):
            table = table.take(_sort_indices(table.column(key["column"]).combine_chunks(), key))
        return table

    def to_pandas(self) -> pandas.DataFrame:
        """Like `to_arrow`. The columns keep their Arrow types, so that integers with nulls do not become floats."""
        import pandas

        return self.to_arrow().to_pandas(types_mapper=pandas.ArrowDtype)

    def _batches(self, limit: int | None) -> Iterator[tuple[pyarrow.Table, list[str]]]:
        """Yields batches with their kinds of change, and cancels the query after `limit` changes."""
        import pyarrow

        if self._events is None:
            raise ValueError("the result has already been read or closed")
        events = self._events
        self._events = None
        own_limit = None if self._job.get("has_changes") else self._job.get("limit")
        remaining = None if limit is None or (own_limit is not None and own_limit <= limit) else limit
        with self:
            for event in events:
                report_warnings(event)
                if event["type"] == "arrow":
                    table = pyarrow.ipc.open_stream(base64.b64decode(event["data"])).read_all()
                    if remaining is not None:
                        table = table.slice(0, remaining)
                        remaining -= table.num_rows
                    self.truncated = remaining == 0
                    yield table, (event["changes"] or ["+I"] * table.num_rows)[: table.num_rows]
                    if self.truncated:
                        return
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
