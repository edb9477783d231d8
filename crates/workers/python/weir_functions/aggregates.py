"""Applies the rows of a request to the accumulators of an aggregate function."""

from __future__ import annotations

import copy
import logging
import pickle
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import islice
from typing import Any

from . import columns
from .calls import Call, converting_results
from .channel import Buffers
from .datatypes import DataType, UsageError
from .lazy_views import RealViewNeeded, detecting_rejections
from .loader import mentions_views
from .row import Row
from .view_store import BYTES, PICKLE_PROTOCOL, GroupViews

INT = DataType("INT")
VIEW_CHANGES = DataType(
    "ARRAY", children=(DataType("ROW", children=(INT, BYTES, BYTES), names=("view", "key", "value")),)
)


@dataclass
class Request:
    """The columns that precede the arguments."""

    accumulators: list[bytes | None]
    merge_groups: list[int]
    merged_accumulators: list[bytes]
    row_groups: list[int]
    retractions: list[bool]
    result_groups: list[int]
    # For each result, the number of rows that precede it.
    result_positions: list[int]


class Aggregation:
    """The work for one request."""

    def __init__(self, call: Call, header: dict[str, Any]) -> None:
        self.call = call
        self.header = header
        self.views: dict[int, GroupViews] = {}

    def run(self, buffers: Buffers) -> list[bytes]:
        """Repeats the request with real views if it fails with stand-ins. An unrelated exception then occurs again."""
        received = list(buffers)
        try:
            return self._attempt(iter(received))
        except (Exception, RealViewNeeded):
            if not self._has_stand_ins():
                raise
        self.call.has_lazy_views = False
        self.views = {}
        response = self._attempt(iter(received))
        logging.getLogger(__package__).warning("the function needs real lists or dicts, so its views are stored whole")
        return response

    def _has_stand_ins(self) -> bool:
        return any(views.has_stand_ins for views in self.views.values())

    def _attempt(self, buffers: Buffers) -> list[bytes]:
        header = self.header
        request = Request(
            columns.decode(BYTES, buffers, header["groups"]),
            columns.decode(INT, buffers, header["merges"]),
            columns.decode(BYTES, buffers, header["merges"]),
            columns.decode(INT, buffers, header["rows"]),
            columns.decode(DataType("BOOLEAN"), buffers, header["rows"]),
            columns.decode(INT, buffers, header["results"]),
            columns.decode(INT, buffers, header["results"]),
        )
        stored: list[bytes | None] = [None] * header["groups"]
        changes: list[Any] = [()] * header["groups"]
        if self.call.function.func_type != "general":
            results = self._reduce_vectors(buffers, request.row_groups, header["groups"])
        else:
            accumulators = [self._load(group, data) for group, data in enumerate(request.accumulators)]
            self.call.channel.collect(self._merges(request, accumulators), header["merges"])
            arguments = self.call.decode_arguments(buffers, header["rows"])
            with detecting_rejections() if self._has_stand_ins() else nullcontext():
                values = self._apply(request, accumulators, arguments)
            if header["returns_accumulators"]:
                stored = [self._dump(group, accumulator) for group, accumulator in enumerate(accumulators)]
            for group, group_views in self.views.items():
                changes[group] = group_views.changes
            with converting_results():
                results = columns.encode(self.call.result, values)
        return columns.encode(BYTES, stored) + results + columns.encode(VIEW_CHANGES, changes)

    def _load(self, group: int, data: bytes | None) -> Any:
        if data is None:
            return self.call.function.instance.create_accumulator()
        return self._views_of(group).load(data) if mentions_views(data) else pickle.loads(data)

    def _views_of(self, group: int) -> GroupViews:
        is_lazy = self.call.has_lazy_views and self.header["stores_views"]
        return self.views.setdefault(group, GroupViews(self.call.channel, group, is_lazy=is_lazy))

    def _merges(self, request: Request, accumulators: list[Any]) -> Iterator[Any]:
        for group, data in zip(request.merge_groups, request.merged_accumulators):
            yield self.call.function.instance.merge(accumulators[group], [pickle.loads(data)])

    def _dump(self, group: int, accumulator: Any) -> bytes:
        try:
            if group not in self.views and not mentions_views(data := pickle.dumps(accumulator, PICKLE_PROTOCOL)):
                return data
            return self._views_of(group).dump(accumulator)
        except (AttributeError, TypeError, pickle.PicklingError) as error:
            raise UsageError(
                "its accumulator cannot be pickled; it must contain no lambdas, local classes or open resources"
            ) from error

    def _apply(self, request: Request, accumulators: list[Any], arguments: list[list[Any]]) -> list[Any]:
        """Makes the calls for all rows, and returns the results that the request asks for."""
        instance = self.call.function.instance
        accumulate = self.call.function.method
        rows = len(request.row_groups)
        targets = map(accumulators.__getitem__, request.row_groups)
        calls: Iterator[Any]
        if any(request.retractions):
            changes = zip(request.retractions, zip(targets, *arguments))
            retract = self.call.function.by_position(instance.retract)
            calls = ((retract if is_retraction else accumulate)(*row) for is_retraction, row in changes)
        else:
            calls = map(accumulate, targets, *arguments)
        results = self.call.copied(map(instance.get_value, map(accumulators.__getitem__, request.result_groups)))
        values: list[Any] = []

        def calls_and_results() -> Iterator[Any]:
            made = 0
            for position in request.result_positions:
                if position > made:
                    yield from islice(calls, position - made)
                    made = position
                values.append(next(results))
                yield None
            yield from calls

        self.call.channel.collect(calls_and_results(), rows + len(request.result_positions))
        return values

    def _reduce_vectors(self, buffers: Buffers, row_groups: list[int], groups: int) -> list[bytes]:
        from . import vectors

        function = self.call.function
        arguments = [
            vectors.decode(vectors.arrow_type(argument), buffers, len(row_groups)) for argument in self.call.arguments
        ]
        members: list[list[int]] = [[] for _ in range(groups)]
        for row, group in enumerate(row_groups):
            members[group].append(row)

        def reduce(rows: list[int]) -> Any:
            if not rows:
                return None
            group = [vectors.to_argument(column.take(rows), function.func_type) for column in arguments]
            if not function.has_accumulator:
                return function.method(*group)
            accumulator = function.instance.create_accumulator()
            function.method(accumulator, *group)
            return function.instance.get_value(accumulator)

        values = self.call.channel.collect(map(copy.deepcopy, map(reduce, members)), groups)
        with converting_results():
            values = [tuple(value) if isinstance(value, Row) else value for value in values]
            return vectors.encode(vectors.to_array(values, vectors.arrow_type(self.call.result)))
