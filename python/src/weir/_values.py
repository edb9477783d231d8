"""Converts Python values to the JSON of records and of parameters."""

import base64
import math
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

_FRAME_BATCH_ROWS = 10_000
_BIGINT_RANGE = range(-(1 << 63), 1 << 63)


def record_member(value: object) -> object:
    """Converts a value that JSON lacks to the form that the format `json` reads by default."""
    if _is_missing_marker(value):
        return None
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            return value.isoformat(" ")
        return value.astimezone(UTC).replace(tzinfo=None).isoformat(" ") + "Z"
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, Decimal):
        if not value.is_finite():
            raise ValueError(f"SQL has no decimal {value}")
        return format(value, "f")
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, bytes | bytearray):
        return base64.b64encode(value).decode()
    if _is_from(value, "numpy"):
        return _from_numpy(value)
    raise TypeError(f"a value of type {type(value).__name__} cannot be encoded as JSON")


def frame_rows(frame: Any) -> Iterator[object] | None:
    """Returns the rows of a pandas, Polars or Arrow data frame as dictionaries, or `None` for any other object."""
    if not hasattr(frame, "columns"):
        return None
    if hasattr(frame, "to_pylist"):
        parts = (frame.slice(start, _FRAME_BATCH_ROWS) for start in range(0, len(frame), _FRAME_BATCH_ROWS))
        rows: Iterable[Any] = (row for part in parts for row in part.to_pylist())
        types = {field.name: field.type for field in frame.schema}
    elif hasattr(frame, "iter_rows"):
        rows = frame.iter_rows(named=True)
        types = {}
    else:
        if named_levels := [name for name in frame.index.names if name is not None and name not in frame.columns]:
            frame = frame.reset_index(level=named_levels)
        rows = (dict(zip(frame.columns, row, strict=True)) for row in frame.itertuples(index=False, name=None))
        types = {name: dtype.pyarrow_dtype for name, dtype in frame.dtypes.items() if hasattr(dtype, "pyarrow_dtype")}
    nested = {name: arrow_type for name, arrow_type in types.items() if arrow_type.num_fields}
    rows = map(_without_missing, rows)
    return (row | {name: _with_maps(row[name], arrow_type) for name, arrow_type in nested.items()} for row in rows)


def parameter(value: object) -> object:
    """Converts the value of a `?` placeholder."""
    if _is_from(value, "numpy"):
        value = _from_numpy(value)
    if _is_missing_marker(value):
        return None
    if value is None or isinstance(value, bool | str) or (isinstance(value, int) and int(value) in _BIGINT_RANGE):
        return value
    if isinstance(value, list | tuple):
        return [parameter(element) for element in value]
    if isinstance(value, UUID):
        return str(value)
    sql_type, text = _typed(value)
    return {"type": sql_type, "value": text}


def _typed(value: object) -> tuple[str, object]:
    if isinstance(value, float):
        return "DOUBLE", repr(value).replace("inf", "Infinity").replace("nan", "NaN")
    if isinstance(value, int | Decimal):
        text = str(record_member(Decimal(value)))
        whole, _, fraction = text.lstrip("-").partition(".")
        return f"DECIMAL({max(len(whole.lstrip('0')) + len(fraction), 1)}, {len(fraction)})", text
    if isinstance(value, datetime):
        name = "TIMESTAMP" if value.utcoffset() is None else "TIMESTAMP_LTZ"
        return f"{name}({9 if getattr(value, 'nanosecond', 0) else 6})", record_member(value)
    if isinstance(value, date | time):
        return "DATE" if isinstance(value, date) else "TIME(3)", value.isoformat()
    if isinstance(value, bytes | bytearray):
        return "BYTES", value.hex()
    if isinstance(value, timedelta):
        raise TypeError("a parameter cannot be a timedelta; pass a number to TIMESTAMPADD(SECOND, ?, ts)")
    raise TypeError(f"a parameter cannot have the type {type(value).__name__}")


def _without_missing(value: object) -> object:
    """Replaces NaN, NaT and NA, by which data frames mark missing values, with `None`."""
    if _is_from(value, "numpy"):
        value = _from_numpy(value)
    if isinstance(value, dict):
        return {name: _without_missing(member) for name, member in value.items()}
    if isinstance(value, list | tuple):
        return [_without_missing(element) for element in value]
    is_missing = (isinstance(value, float) and math.isnan(value)) or _is_missing_marker(value)
    return None if is_missing else value


def _is_missing_marker(value: object) -> bool:
    return type(value).__name__ in {"NaTType", "NAType"}


def _with_maps(value: Any, arrow_type: Any) -> object:
    """Replaces the lists of pairs, by which Arrow represents maps, with dictionaries."""
    if value is None or not arrow_type.num_fields:
        return value
    if hasattr(arrow_type, "item_type"):
        return {key: _with_maps(item, arrow_type.item_type) for key, item in value}
    if hasattr(arrow_type, "value_type") and isinstance(value, list):
        return [_with_maps(element, arrow_type.value_type) for element in value]
    if isinstance(value, dict):
        return {field.name: _with_maps(value[field.name], field.type) for field in arrow_type}
    return value


def _is_from(value: object, package: str) -> bool:
    return type(value).__module__.partition(".")[0] == package


def _from_numpy(value: Any) -> object:
    # With nanoseconds, `tolist` would return integers.
    return (value.astype("datetime64[us]") if value.dtype == "datetime64[ns]" else value).tolist()
