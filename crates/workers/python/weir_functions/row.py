"""The value of a ROW. Pickled accumulators refer to this module, and to the names of its classes and attributes."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator, Sequence
from typing import Any


class RowKind(enum.Enum):
    INSERT = 0
    UPDATE_BEFORE = 1
    UPDATE_AFTER = 2
    DELETE = 3


class Row:
    """A mutable record, whose fields are accessible by position and, if they have names, by name."""

    _values: list[Any]
    _fields: Sequence[str] = ()

    def __init__(self, /, *values: Any, **fields: Any) -> None:
        if values and fields:
            raise ValueError("a Row takes either positional or named fields")
        vars(self).update(_values=[*values, *fields.values()], _fields=tuple(fields))

    def __call__(self, *values: Any) -> Row:
        """Uses a row of field names as a factory of rows."""
        return named_row(self._values, values)

    def set_field_names(self, field_names: Iterable[str]) -> None:
        self._fields = tuple(field_names)

    def get_fields_by_names(self, names: Iterable[str]) -> list[Any]:
        return [self[name] for name in names] if self._fields else self._values

    def get_row_kind(self) -> RowKind:
        return RowKind.INSERT

    def as_dict(self, recursive: bool = False) -> dict[str, Any]:
        if not self._fields:
            raise TypeError("the Row has no field names")
        return dict(zip(self._fields, map(_without_rows, self) if recursive else self))

    def _position(self, key: Any) -> Any:
        if isinstance(key, str) and key not in self._fields:
            raise KeyError(key)
        return self._fields.index(key) if isinstance(key, str) else key

    def __getitem__(self, key: Any) -> Any:
        return self._values[self._position(key)]

    def __setitem__(self, key: Any, value: Any) -> None:
        self._values[self._position(key)] = value

    def __getattr__(self, name: str) -> Any:
        if name not in self._fields:
            raise AttributeError(name)
        return self[name]

    def __setattr__(self, name: str, value: Any) -> None:
        if name in self._fields:
            self[name] = value
        else:
            super().__setattr__(name, value)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Row) and (self._fields, self._values) == (other._fields, other._values)

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __repr__(self) -> str:
        if self._fields:
            return "Row(" + ", ".join(f"{name}={value!r}" for name, value in self.as_dict().items()) + ")"
        return "<Row(" + ", ".join(map(repr, self)) + ")>"


def named_row(names: Iterable[str], values: Iterable[Any]) -> Row:
    row = Row.__new__(Row)
    vars(row).update(_values=list(values), _fields=tuple(names))
    return row


def _without_rows(value: Any) -> Any:
    if isinstance(value, Row):
        return value.as_dict(recursive=True)
    if isinstance(value, dict):
        return {key: _without_rows(item) for key, item in value.items()}
    return list(map(_without_rows, value)) if isinstance(value, list) else value
