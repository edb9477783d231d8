"""Converts between Arrow buffers and lists of Python values.

Columns of numbers and ASCII strings without NULLs are converted in bulk.
"""

from __future__ import annotations

import decimal
import struct
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime, time, timedelta, timezone
from itertools import accumulate, chain
from typing import Any

from .channel import Buffers
from .datatypes import INTEGERS, DataType
from .row import Row, named_row

EPOCH_UTC = datetime(1970, 1, 1, tzinfo=timezone.utc)
EPOCH = EPOCH_UTC.replace(tzinfo=None)
MICROSECOND = timedelta(microseconds=1)
DECIMAL_BYTES = 16
NUMBER_FORMATS = {
    "TINYINT": "b",
    "SMALLINT": "h",
    "INT": "i",
    "BIGINT": "q",
    "FLOAT": "f",
    "DOUBLE": "d",
    "INTERVAL_MONTH": "i",
}
BINARY_DIGITS = bytes.maketrans(b"\0\1", b"01")


def decode(data_type: DataType, buffers: Buffers, rows: int) -> list[Any]:
    """Reads the next column."""
    validity = next(buffers)
    values, convert = _decode_values(data_type, buffers, rows)
    if not validity:
        return list(map(convert, values)) if convert else values
    # The slot of a NULL may hold any value, so it must not be converted.
    slots = zip(values, _decode_bits(validity, rows))
    return [(convert(value) if convert else value) if is_valid else None for value, is_valid in slots]


def _decode_values(data_type: DataType, buffers: Buffers, rows: int) -> tuple[list[Any], Callable[[Any], Any] | None]:
    """Returns the stored values, and the conversion that they still need."""
    name = data_type.name
    if name in NUMBER_FORMATS:
        return _decode_numbers(NUMBER_FORMATS[name], next(buffers)), None
    if name in ("STRING", "BYTES"):
        offsets = next(buffers)
        data = bytes(next(buffers))
        if name == "STRING" and data.isascii():
            return _split(data.decode(), offsets), None
        return _split(data, offsets), bytes.decode if name == "STRING" else None
    if name == "BOOLEAN":
        return _decode_bits(next(buffers), rows), None
    if name == "NULL":
        return [None] * rows, None
    if name in ("ARRAY", "MAP"):
        offsets = next(buffers)
        entries = decode(data_type.entries(), buffers, offsets.cast("i")[-1])
        return _split(entries, offsets), dict if name == "MAP" else None
    if name == "ROW":
        fields = [decode(field, buffers, rows) for field in data_type.children]
        return list(zip(*fields)), lambda values: named_row(data_type.names, values)
    if name == "DECIMAL":
        words = struct.iter_unpack("<Qq", next(buffers))
        return [f"{high << 64 | low}e{-data_type.scale}" for low, high in words], decimal.Decimal
    codec = TimeCodec(data_type)
    return _decode_numbers(codec.format, next(buffers)), codec.from_ticks


def _decode_numbers(code: str, buffer: memoryview) -> list[Any]:
    numbers = array(code)
    numbers.frombytes(buffer)
    return numbers.tolist()


def _decode_bits(buffer: memoryview, count: int) -> list[bool]:
    digits = format(int.from_bytes(buffer, "little"), f"0{count}b")[::-1]
    return [digit == "1" for digit in digits[:count]]


def _split(values: Sequence[Any], offsets: memoryview) -> list[Any]:
    bounds = offsets.cast("i").tolist()
    ends = bounds[1:]
    return [values[start:end] for start, end in zip(bounds, ends)]


def encode(data_type: DataType, values: Sequence[Any]) -> list[bytes]:
    """Returns the buffers of a column."""
    if data_type.name in NUMBER_FORMATS or data_type.name == "STRING":
        try:
            return [b"", *_encode_values(data_type, values)]
        except TypeError:
            # A NULL is the likely cause. Any other error recurs below.
            if data_type.name in INTEGERS:
                # As in PyFlink, a fraction is truncated.
                values = [int(value) if hasattr(value, "__int__") else value for value in values]
            filler = "" if data_type.name == "STRING" else 0
            buffers = _encode_values(data_type, [filler if value is None else value for value in values])
    else:
        buffers = _encode_values(data_type, values)
    return [_encode_bits([value is not None for value in values]), *buffers]


def is_mutable(data_type: DataType) -> bool:
    """Returns whether a function can change a value of this type after returning it."""
    return data_type.name in ("ARRAY", "MAP", "ROW", "BYTES")


def copier(data_type: DataType) -> Callable[[Any], Any]:
    """Returns a function that copies the mutable parts of a result."""
    if not is_mutable(data_type):
        return lambda value: value
    parts = list(map(copier, data_type.children))
    is_flat = not any(map(is_mutable, data_type.children))

    def copy(value: Any) -> Any:
        if value is None:
            return None
        if data_type.name == "ROW":
            fields = _fields(value, data_type.names)
            return tuple(fields if is_flat else (part(field) for part, field in zip(parts, fields)))
        if data_type.name == "ARRAY":
            return list(value if is_flat else map(parts[0], value))
        if data_type.name == "MAP":
            return dict(value) if is_flat else {key: parts[1](item) for key, item in dict(value).items()}
        return value if isinstance(value, bytes) else memoryview(value).tobytes()

    return copy


def _encode_values(data_type: DataType, values: Sequence[Any]) -> list[bytes]:
    name = data_type.name
    if name in NUMBER_FORMATS:
        return [array(NUMBER_FORMATS[name], values).tobytes()]
    if name == "STRING":
        text = "".join(values)
        return [_encode_offsets(values if text.isascii() else map(str.encode, values)), text.encode()]
    if name == "BYTES":
        chunks = [b"" if value is None else value for value in values]
        return [_encode_offsets(chunks), b"".join(chunks)]
    if name == "BOOLEAN":
        return [_encode_bits(map(bool, values))]
    if name in ("ARRAY", "MAP"):
        lists = [() if value is None else dict(value).items() if name == "MAP" else value for value in values]
        entries = list(chain.from_iterable(lists))
        if name == "MAP" and any(key is None for key, _ in entries):
            raise ValueError("the key of a map is None")
        return [_encode_offsets(lists), *encode(data_type.entries(), entries)]
    if name == "ROW":
        rows = [_fields(value, data_type.names) for value in values]
        fields = [encode(field, [row[index] for row in rows]) for index, field in enumerate(data_type.children)]
        return list(chain.from_iterable(fields))
    if name == "DECIMAL":
        context = decimal.Context(prec=data_type.precision)
        unit = decimal.Decimal(1).scaleb(-data_type.scale)
        rounded = (context.quantize(decimal.Decimal(0 if value is None else value), unit) for value in values)
        unscaled = (int(context.scaleb(value, data_type.scale)) for value in rounded)
        return [b"".join(value.to_bytes(DECIMAL_BYTES, "little", signed=True) for value in unscaled)]
    codec = TimeCodec(data_type)
    return [array(codec.format, [0 if value is None else codec.to_ticks(value) for value in values]).tobytes()]


def _encode_bits(bits: Iterable[bool]) -> bytes:
    digits = bytes(bits).translate(BINARY_DIGITS)[::-1]
    return int(digits or b"0", 2).to_bytes((len(digits) + 7) // 8, "little")


def _encode_offsets(values: Iterable[Any]) -> bytes:
    return array("i", list(accumulate(map(len, values), initial=0))).tobytes()


def _fields(row: Any, names: Sequence[str]) -> Sequence[Any]:
    if isinstance(row, (tuple, list, Row)):
        values = row.get_fields_by_names(names) if isinstance(row, Row) else row
        if len(values) != len(names):
            raise ValueError(f"a row has {len(values)} fields instead of {len(names)}")
        return values
    if row is None:
        return [None] * len(names)
    return [row[name] if isinstance(row, Mapping) else getattr(row, name) for name in names]


class TimeCodec:
    """Converts dates, times, timestamps and durations, which are stored as numbers of ticks."""

    def __init__(self, data_type: DataType) -> None:
        self.name = data_type.name
        self.nanoseconds_per_tick: int = 10 ** (9 - max(data_type.precision, 3))
        self.format = "i" if self.name == "DATE" or (self.name == "TIME" and data_type.precision <= 3) else "q"

    def from_ticks(self, ticks: int) -> date | time | timedelta:
        if self.name == "DATE":
            return date.fromordinal(EPOCH.toordinal() + ticks)
        elapsed = MICROSECOND * (ticks * self.nanoseconds_per_tick // 1000)
        if self.name == "INTERVAL_DAY":
            return elapsed
        moment = (EPOCH_UTC if self.name == "TIMESTAMP_LTZ" else EPOCH) + elapsed
        return moment.time() if self.name == "TIME" else moment

    def to_ticks(self, value: Any) -> int:
        if self.name == "DATE":
            return date.toordinal(value) - EPOCH.toordinal()
        if self.name == "TIME":
            value = datetime.combine(EPOCH, value)
        if self.name == "TIMESTAMP_LTZ" and value.tzinfo:
            value -= EPOCH_UTC
        elif self.name != "INTERVAL_DAY":
            value = value.replace(tzinfo=None) - EPOCH
        return int(value // MICROSECOND) * 1000 // self.nanoseconds_per_tick
