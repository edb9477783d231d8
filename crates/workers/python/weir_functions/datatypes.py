"""SQL types, which a function declares with `DataTypes`, as strings, or with type hints."""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import re
import types
import typing
from collections import abc, deque
from collections.abc import Callable, Iterable
from typing import Any

# The numeric types, from the narrowest to the widest.
INTEGERS = ("TINYINT", "SMALLINT", "INT", "BIGINT")
FRACTIONS = ("DECIMAL", "FLOAT", "DOUBLE")


class UsageError(Exception):
    """A mistake in the declaration or the call of a function. Its message quotes no value."""


@dataclasses.dataclass(frozen=True)
class DataType:
    """A type of the worker protocol, which has no lengths and no NOT NULL."""

    name: str
    precision: int = 0
    scale: int = 0
    children: tuple[DataType, ...] = ()
    names: tuple[str, ...] = ()

    @staticmethod
    def from_wire(wire: dict[str, Any]) -> DataType:
        children = tuple(map(DataType.from_wire, wire["children"]))
        return DataType(wire["name"], wire["precision"], wire["scale"], children, tuple(wire["names"]))

    def not_null(self) -> DataType:
        return self

    def nullable(self) -> DataType:
        return self

    def bridged_to(self, conversion_cls: str) -> DataType:
        return self

    def field_names(self) -> list[str]:
        return list(self.names)

    def entries(self) -> DataType:
        """Returns the type of the elements of an array, or of the entries of a map."""
        return self.children[0] if self.name == "ARRAY" else row_of(self.children)


def row_of(fields: Iterable[DataType]) -> DataType:
    """Returns a row type with Flink's default field names."""
    return DataTypes.ROW((f"f{index}", field) for index, field in enumerate(fields))


def _plain(name: str) -> Callable[..., DataType]:
    return lambda *_arguments, **_options: DataType(name)


def _temporal(name: str, default: int) -> Callable[..., DataType]:
    return lambda precision=default, nullable=True: DataType(name, precision)


class DataTypes:
    """The constructors of types, with PyFlink's names and parameters."""

    BOOLEAN = _plain("BOOLEAN")
    TINYINT = _plain("TINYINT")
    SMALLINT = _plain("SMALLINT")
    INT = INTEGER = _plain("INT")
    BIGINT = _plain("BIGINT")
    FLOAT = _plain("FLOAT")
    DOUBLE = _plain("DOUBLE")
    STRING = VARCHAR = CHAR = _plain("STRING")
    BYTES = VARBINARY = BINARY = _plain("BYTES")
    DATE = _plain("DATE")
    TIME = _temporal("TIME", 0)
    TIMESTAMP = _temporal("TIMESTAMP", 6)
    TIMESTAMP_LTZ = TIMESTAMP_WITH_LOCAL_TIME_ZONE = _temporal("TIMESTAMP_LTZ", 6)

    @staticmethod
    def DECIMAL(precision: int = 10, scale: int = 0, nullable: bool = True) -> DataType:
        return DataType("DECIMAL", precision, scale)

    @staticmethod
    def ARRAY(element_type: DataType, nullable: bool = True) -> DataType:
        return DataType("ARRAY", children=(element_type,))

    @staticmethod
    def MAP(key_type: DataType, value_type: DataType, nullable: bool = True) -> DataType:
        return DataType("MAP", children=(key_type, value_type))

    @staticmethod
    def MULTISET(element_type: DataType, nullable: bool = True) -> DataType:
        return DataTypes.MAP(element_type, DataType("INT"))

    @staticmethod
    def FIELD(name: str, data_type: DataType, description: str | None = None) -> tuple[str, DataType]:
        return name, data_type

    @staticmethod
    def ROW(row_fields: Iterable[tuple[str, DataType]] = (), nullable: bool = True) -> DataType:
        fields = dict(row_fields)
        return DataType("ROW", children=tuple(fields.values()), names=tuple(fields))

    NUMERIC = DEC = DECIMAL
    LIST_VIEW = ARRAY
    MAP_VIEW = MAP


def declared_type(declared: Any) -> DataType:
    """Converts a type that is written with `DataTypes` or as a SQL string."""
    if isinstance(declared, DataType):
        return declared
    try:
        tokens = deque(re.findall(r"`[^`]*`|'[^']*'|\w+|\S", declared))
        parsed = _parse(tokens)
    except (AttributeError, IndexError, TypeError, ValueError):
        raise UsageError(f"{declared!r} is not a supported SQL type") from None
    if tokens:
        raise UsageError(f"the type {declared!r} has an unexpected {tokens[0]!r}")
    return parsed


def _parse(tokens: deque[str]) -> DataType:
    name = tokens.popleft().upper()
    parameters: list[Any] = []
    if _accept(tokens, "(") or _accept(tokens, "<"):
        while not parameters or _accept(tokens, ","):
            if name == "ROW":
                parameters.append((tokens.popleft().strip("`"), _parse(tokens)))
            else:
                parameters.append(_parse(tokens) if name in ("ARRAY", "MAP", "MULTISET") else int(tokens.popleft()))
        if tokens.popleft() not in (")", ">"):
            raise ValueError(name)
    if _accept(tokens, "WITH LOCAL TIME ZONE"):
        name += "_LTZ"
    for ignored in ("PRECISION", "WITHOUT TIME ZONE", "NOT NULL", "NULL"):
        _accept(tokens, ignored)
    parsed: DataType = DataTypes.ROW(parameters) if name == "ROW" else getattr(DataTypes, name)(*parameters)
    return DataTypes.ARRAY(parsed) if _accept(tokens, "ARRAY") else parsed


def _accept(tokens: deque[str], phrase: str) -> bool:
    words = phrase.split()
    if [token.upper() for token, _ in zip(tokens, words)] != words:
        return False
    for _ in words:
        tokens.popleft()
    return True


HINTED_TYPES = {
    bool: DataType("BOOLEAN"),
    int: DataType("BIGINT"),
    float: DataType("DOUBLE"),
    str: DataType("STRING"),
    bytes: DataType("BYTES"),
    decimal.Decimal: DataType("DECIMAL", 38, 18),
    datetime.date: DataType("DATE"),
    datetime.time: DataType("TIME", 6),
    datetime.datetime: DataType("TIMESTAMP", 6),
    datetime.timedelta: DataType("INTERVAL_DAY"),
}


def without_none(hint: Any) -> Any:
    """Returns `T` for the hint `T | None`."""
    is_union = typing.get_origin(hint) in (typing.Union, getattr(types, "UnionType", typing.Union))
    members = [member for member in typing.get_args(hint) if member is not type(None)]
    return members[0] if is_union and len(members) == 1 else hint


def hinted_type(hint: Any) -> DataType:
    """Converts a Python type hint."""
    hint = without_none(hint)
    origin = typing.get_origin(hint)
    parameters = typing.get_args(hint)
    if origin is typing.Annotated:
        return declared_type(parameters[1])
    if (origin in (list, abc.Sequence) and parameters) or (origin is tuple and parameters[1:] == (...,)):
        return DataTypes.ARRAY(hinted_type(parameters[0]))
    if origin in (dict, abc.Mapping) and parameters:
        return DataTypes.MAP(hinted_type(parameters[0]), hinted_type(parameters[1]))
    if origin is tuple:
        return row_of(map(hinted_type, parameters))
    if hint in HINTED_TYPES:
        return HINTED_TYPES[hint]
    # A dataclass, a NamedTuple or a TypedDict.
    if dataclasses.is_dataclass(hint) or hasattr(hint, "_fields") or hasattr(hint, "__total__"):
        fields = typing.get_type_hints(hint, include_extras=True)
        return DataTypes.ROW((name, hinted_type(field)) for name, field in fields.items())
    raise UsageError(f"the hint {hint!r} has no SQL type; add one, as in Annotated[list, 'ARRAY<INT>']")
