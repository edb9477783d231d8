"""The collections of PyFlink's accumulators. Pickled accumulators refer to this module and its classes by name."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any


class ListView(list[Any]):
    def get(self) -> Iterable[Any]:
        return self

    def add(self, value: Any) -> None:
        self.append(value)

    def add_all(self, values: Iterable[Any]) -> None:
        self.extend(values)


class MapView(dict[Any, Any]):
    """A map whose iterators read a copy, so that a loop can remove entries."""

    def __iter__(self) -> Iterator[Any]:
        return iter(list(super().keys()))

    def keys(self) -> Any:
        return dict(super().items()).keys()

    def values(self) -> Any:
        return list(super().values())

    def items(self) -> Any:
        return list(super().items())

    def __missing__(self, key: Any) -> None:
        return None

    def put(self, key: Any, value: Any) -> None:
        self[key] = value

    def put_all(self, dict_value: Mapping[Any, Any]) -> None:
        self.update(dict_value)

    def remove(self, key: Any) -> None:
        self.pop(key, None)

    __delitem__ = remove

    def contains(self, key: Any) -> bool:
        return key in self

    def is_empty(self) -> bool:
        return not self
