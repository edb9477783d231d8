"""Applies the changes of a query to its result."""

import itertools
from collections import Counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pyarrow

_OBSOLETE_ROWS_MIN = 4096

# The representations of values. They are hashable for nested values too, and make NaN equal to itself.
_Values = tuple[str, ...]


class LiveRows:
    """The rows that no retraction has removed. Their memory follows the size of the result, not that of its changes."""

    def __init__(self, volatile_columns: list[int]) -> None:
        self._volatile_columns = volatile_columns
        self._tables: list[pyarrow.Table] = []
        self._stored_count = 0
        self._live_count = 0
        # The position in the tables and the values of each live row, by the values that a retraction repeats.
        self._groups: dict[_Values, list[tuple[int, _Values]]] = {}
        self._early_retractions: Counter[_Values] = Counter()

    def apply(self, table: pyarrow.Table, kinds: list[str]) -> None:
        """Applies a batch of changes. A retraction can arrive before its row."""
        rows = zip(*(map(repr, column.to_pylist()) for column in table.columns), strict=True)
        for position, (row, kind) in enumerate(zip(rows, kinds, strict=True), self._stored_count):
            key = tuple(value for column, value in enumerate(row) if column not in self._volatile_columns)
            if kind.startswith("+"):
                self._insert(key, row, position)
            else:
                self._retract(key, row)
        self._tables.append(table)
        self._stored_count += table.num_rows
        if self._stored_count > 2 * self._live_count + _OBSOLETE_ROWS_MIN:
            self.compact()

    def compact(self) -> pyarrow.Table:
        """Discards the obsolete rows, and returns the others in the order of their arrival."""
        import pyarrow

        if not self._tables:
            return pyarrow.table({})
        live = sorted(position for position, _ in itertools.chain.from_iterable(self._groups.values()))
        moved = {old: new for new, old in enumerate(live)}
        for group in self._groups.values():
            group[:] = [(moved[position], row) for position, row in group]
        self._tables = [pyarrow.concat_tables(self._tables).take(pyarrow.array(live, pyarrow.int64()))]
        self._stored_count = len(live)
        return self._tables[0]

    def _insert(self, key: _Values, row: _Values, position: int) -> None:
        retractions = self._early_retractions.pop(key, 0)
        if retractions > 1:
            self._early_retractions[key] = retractions - 1
        elif retractions == 0:
            self._groups.setdefault(key, []).append((position, row))
            self._live_count += 1

    def _retract(self, key: _Values, row: _Values) -> None:
        group = self._groups.get(key)
        if group is None:
            self._early_retractions[key] += 1
            return
        # Remove a row whose volatile values match too, or else the oldest row.
        del group[next((at for at in reversed(range(len(group))) if group[at][1] == row), 0)]
        self._live_count -= 1
        if not group:
            del self._groups[key]
