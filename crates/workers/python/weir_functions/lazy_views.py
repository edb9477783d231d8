"""The stand-ins for large views, which read only the stored entries that a function touches.

Native code reads the storage of a list or a dict directly, so a stand-in cannot be one. It passes `isinstance` and has
the common methods. Any other use raises an exception, after which `aggregates` repeats the request with real views.

Pickled accumulators refer to this module and to its functions by name.
"""

from __future__ import annotations

import pickle
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, MutableSequence
from contextlib import contextmanager
from types import FrameType
from typing import Any, ClassVar, NoReturn, SupportsIndex

from .view_store import INLINE_ENTRIES_MAX, PICKLE_PROTOCOL, GroupViews, StoredEntries, encode_key

INDEX_BYTES = 8
MISSING: Any = object()
CONTAINER = re.compile("lazy|view|list|dict|sequence|mapping", re.IGNORECASE)


class RealViewNeeded(BaseException):
    """Not an `Exception`, so that the handlers in a function do not catch it."""


def may_reject_view(error: BaseException) -> bool:
    """A TypeError names the type that it expected or received, so one about another value, such as None, is harmless."""
    return isinstance(error, RealViewNeeded) or (isinstance(error, TypeError) and bool(CONTAINER.search(str(error))))


@contextmanager
def detecting_rejections() -> Iterator[None]:
    """Raises `RealViewNeeded` at the end if code may have rejected a stand-in, even if a handler has caught that error."""
    is_rejected = False

    def trace_frame(_frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal is_rejected
        if event == "exception" and may_reject_view(argument[1]):
            is_rejected = True
        return trace_frame

    def trace_call(frame: FrameType, _event: str, _argument: Any) -> Any:
        frame.f_trace_lines = False
        return trace_frame

    previous = sys.gettrace()
    sys.settrace(trace_call)
    try:
        yield
    finally:
        sys.settrace(previous)
    if is_rejected:
        raise RealViewNeeded


class LazyView:
    __slots__ = ()
    view_class: ClassVar[Any]

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return self.view_class

    def __getattr__(self, name: str) -> NoReturn:
        raise RealViewNeeded if hasattr(self.view_class, name) or name == "__dict__" else AttributeError(name)

    def __repr__(self) -> NoReturn:
        # An encoder may be converting an object that it has not recognised, as `json.dumps` does with `default=str`.
        raise RealViewNeeded


class LazyList(LazyView, MutableSequence[Any]):
    """A list whose stored values are read only if it is used for anything but appending."""

    __slots__ = ("_stored", "_unread", "_values")

    def __init__(self, values: Iterable[Any] = (), stored: StoredEntries | None = None, size: int = 0) -> None:
        self._stored = stored
        # The number of stored values that precede `_values`.
        self._unread = size
        self._values = list(values)

    def get(self) -> Iterable[Any]:
        return self

    def append(self, value: Any) -> None:
        self._values.append(value)

    add = append

    def extend(self, values: Iterable[Any]) -> None:
        self._values += list(values)

    add_all = extend

    def clear(self) -> None:
        self._stored = None
        self._unread = 0
        self._values = []

    def insert(self, index: int, value: Any) -> None:
        self._all().insert(index, value)

    def remove(self, value: Any) -> None:
        self._all().remove(value)

    def sort(self, **options: Any) -> None:
        self._all().sort(**options)

    def copy(self) -> list[Any]:
        return list(self)

    def __len__(self) -> int:
        return self._unread + len(self._values)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._all())

    def __getitem__(self, index: Any) -> Any:
        return self._all()[index]

    def __setitem__(self, index: Any, value: Any) -> None:
        self._all()[index] = value

    def __delitem__(self, index: Any) -> None:
        del self._all()[index]

    def __add__(self, other: Iterable[Any]) -> list[Any]:
        return [*self, *other]

    def __radd__(self, other: Iterable[Any]) -> list[Any]:
        return [*other, *self]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, list) and list(self) == list(other)

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        group = GroupViews.storing()
        if group is None or len(self) <= INLINE_ENTRIES_MAX:
            return self.view_class, (), None, iter(self)
        stored = self._stored or group.create()
        group.write(stored, lambda: self._changes(stored))
        return stored_list, (stored.number, len(self))

    def _all(self) -> list[Any]:
        if self._stored and self._unread:
            self._values[:0] = [pickle.loads(value) for _, value in sorted(self._stored.items())]
            self._unread = 0
        return self._values

    def _changes(self, stored: StoredEntries) -> list[tuple[bytes, bytes | None]]:
        obsolete = {} if self._unread else dict(stored.items())
        changes: list[tuple[bytes, bytes | None]] = []
        for index, value in enumerate(self._values, self._unread):
            key = index.to_bytes(INDEX_BYTES, "big")
            data = pickle.dumps(value, PICKLE_PROTOCOL)
            if obsolete.pop(key, None) != data:
                changes.append((key, data))
        return changes + [(key, None) for key in obsolete]


class LazyMap(LazyView, MutableMapping[Any, Any]):
    """A map whose stored entries are read on demand. Entries keep the order of their insertion, for which each has a number."""

    __slots__ = ("_entries", "_next_number", "_read_keys", "_stored", "_unread")

    def __init__(
        self, entries: Mapping[Any, Any], stored: StoredEntries | None = None, size: int = 0, next_number: int = 0
    ) -> None:
        self._stored = stored
        # The number and the value of each entry that has been read or added.
        self._entries = {key: (number, value) for number, (key, value) in enumerate(entries.items())}
        # The encoded keys whose stored entries have been read. Those that `_entries` lacks have been removed.
        self._read_keys: set[bytes] = set()
        # The number of stored entries that have not been read.
        self._unread = size
        self._next_number = next_number + len(entries)

    def clear(self) -> None:
        self._stored = None
        self._entries = {}
        self._read_keys = set()
        self._unread = 0
        self._next_number = 0

    def get(self, key: Any, default: Any = None) -> Any:
        entry = self._find(key)
        return default if entry is None else entry[1]

    def __getitem__(self, key: Any) -> Any:
        return self.get(key)

    def __setitem__(self, key: Any, value: Any) -> None:
        entry = self._find(key)
        self._entries[key] = (self._next_number if entry is None else entry[0], value)
        self._next_number += entry is None

    put = __setitem__

    def put_all(self, dict_value: Mapping[Any, Any]) -> None:
        self.update(dict_value)

    def setdefault(self, key: Any, default: Any = None) -> Any:
        if key not in self:
            self[key] = default
        return self[key]

    def pop(self, key: Any, default: Any = MISSING) -> Any:
        if key not in self and default is not MISSING:
            return default
        return self._entries.pop(key)[1]

    def popitem(self) -> tuple[Any, Any]:
        if not self:
            raise KeyError("the view is empty")
        key = self.items()[-1][0]
        return key, self.pop(key)

    def __delitem__(self, key: Any) -> None:
        self.pop(key, None)

    remove = __delitem__

    def __contains__(self, key: Any) -> bool:
        return self._find(key) is not None

    contains = __contains__

    def __len__(self) -> int:
        return self._unread + len(self._entries)

    def is_empty(self) -> bool:
        return not self

    def items(self) -> Any:
        if self._stored and self._unread:
            for key, data in self._stored.items():
                self._read(key, data)
        entries = sorted(self._entries.items(), key=lambda item: item[1][0]) if self._stored else self._entries.items()
        return [(key, value) for key, (_, value) in entries]

    def copy(self) -> dict[Any, Any]:
        return dict(self.items())

    def keys(self) -> Any:
        return self.copy().keys()

    def values(self) -> Any:
        return [value for _, value in self.items()]

    def __iter__(self) -> Iterator[Any]:
        return iter(self.copy())

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        group = GroupViews.storing()
        if group is None or len(self) <= INLINE_ENTRIES_MAX:
            return self.view_class, (), None, None, iter(self.items())
        stored = self._stored or group.create()
        group.write(stored, lambda: self._changes(stored))
        return stored_map, (stored.number, len(self), self._next_number)

    def _find(self, key: Any) -> tuple[int, Any] | None:
        if self._unread and self._stored and key not in self._entries:
            encoded = encode_key(key)
            self._read(encoded, self._stored.get(encoded))
        return self._entries.get(key)

    def _read(self, encoded: bytes, data: bytes | None) -> None:
        if data is not None and encoded not in self._read_keys:
            key, entry = pickle.loads(data)
            self._entries[key] = entry
            self._read_keys.add(encoded)
            self._unread -= 1

    def _changes(self, stored: StoredEntries) -> list[tuple[bytes, bytes | None]]:
        """Compares every entry that has been read, because the function may have changed its value in place."""
        current = {encode_key(item[0]): pickle.dumps(item, PICKLE_PROTOCOL) for item in self._entries.items()}
        changes: list[tuple[bytes, bytes | None]] = [(key, None) for key in self._read_keys - current.keys()]
        changes += [
            (key, data) for key, data in current.items() if key not in self._read_keys or stored.get(key) != data
        ]
        return changes


def stored_list(number: int, size: int) -> Any:
    """Unpickles the reference to a stored list."""
    group = loading_group()
    view = LazyList((), group.open(number, size), size)
    return view if group.is_lazy else view.view_class(view.copy())


def stored_map(number: int, size: int, next_number: int) -> Any:
    """Unpickles the reference to a stored map."""
    group = loading_group()
    view = LazyMap({}, group.open(number, size), size, next_number)
    return view if group.is_lazy else view.view_class(view.items())


def loading_group() -> GroupViews:
    if GroupViews.current is None:
        raise pickle.UnpicklingError("a stored view belongs to no accumulator")
    return GroupViews.current
