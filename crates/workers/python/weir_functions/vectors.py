"""Converts between Arrow buffers and the vectors of pyarrow and pandas. Only vectorised functions import it."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from .channel import Buffers
from .datatypes import DataType

PLAIN_TYPES = {
    "NULL": "null",
    "BOOLEAN": "bool",
    "TINYINT": "int8",
    "SMALLINT": "int16",
    "INT": "int32",
    "BIGINT": "int64",
    "FLOAT": "float32",
    "DOUBLE": "float64",
    "STRING": "string",
    "BYTES": "binary",
    "DATE": "date32",
    "INTERVAL_DAY": "duration[ms]",
    "INTERVAL_MONTH": "int32",
}
LIST_TYPES = (pa.ListType, pa.MapType)
TIME_UNITS = {3: "ms", 6: "us", 9: "ns"}
EXACT_FLOAT_MAX = 2**53


def arrow_type(data_type: DataType) -> Any:
    name = data_type.name
    children = list(map(arrow_type, data_type.children))
    if name in PLAIN_TYPES:
        return pa.type_for_alias(PLAIN_TYPES[name])
    if name == "DECIMAL":
        return pa.decimal128(data_type.precision, data_type.scale)
    if name == "ARRAY":
        return pa.list_(*children)
    if name == "MAP":
        return pa.map_(*children)
    if name == "ROW":
        return pa.struct(zip(data_type.names, children))
    unit = TIME_UNITS[data_type.precision]
    if name == "TIME":
        return pa.time32(unit) if unit == "ms" else pa.time64(unit)
    return pa.timestamp(unit, "UTC" if name == "TIMESTAMP_LTZ" else None)


def decode(column_type: Any, buffers: Buffers, rows: int) -> Any:
    """Reads the next column without copying it."""
    validity, *data = [next(buffers) for _ in range(column_type.num_buffers)]
    child_rows = data[0].cast("i")[-1] if isinstance(column_type, LIST_TYPES) else rows
    children = [decode(column_type.field(index).type, buffers, child_rows) for index in range(column_type.num_fields)]
    own = [pa.py_buffer(validity) if validity else None, *map(pa.py_buffer, data)]
    return pa.Array.from_buffers(column_type, rows, own, children=children)


def to_argument(column: Any, func_type: str) -> Any:
    """Returns a column as the kind of vector that a function expects."""
    if func_type == "arrow":
        return column
    if pa.types.is_struct(column.type):
        import pandas as pd

        return pd.DataFrame({field.name: _to_series(values) for field, values in zip(column.type, column.flatten())})
    return _to_series(column)


def _to_series(column: Any) -> Any:
    import pandas as pd

    options: dict[str, Any] = {}
    if _is_rounded_by_pandas(column):
        options = {"types_mapper": {pa.int64(): pd.Int64Dtype()}.get, "integer_object_nulls": True}
    # A function may modify its argument, but the request's memory is read-only.
    return column.to_pandas(**options).copy()


def _is_rounded_by_pandas(column: Any) -> bool:
    """Returns whether NULLs would turn integers into floats that cannot represent them."""
    if pa.types.is_struct(column.type):
        return any(map(_is_rounded_by_pandas, column.flatten()))
    if isinstance(column.type, LIST_TYPES):
        return _is_rounded_by_pandas(column.values)
    if column.type != pa.int64() or not column.null_count:
        return False
    values = column.drop_null().to_numpy()
    return bool(((values > EXACT_FLOAT_MAX) | (values < -EXACT_FLOAT_MAX)).any())


def to_array(vector: Any, column_type: Any) -> Any:
    """Converts the result of a function to an array whose offsets begin at zero."""
    if hasattr(vector, "iloc") and vector.ndim == 2:
        has_names = all(field.name in vector for field in column_type)
        series = [vector[field.name] if has_names else vector.iloc[:, index] for index, field in enumerate(column_type)]
        fields = [to_array(values, field.type) for values, field in zip(series, column_type)]
        return pa.StructArray.from_arrays(fields, fields=list(column_type))
    if isinstance(vector, list):
        vector = [value.as_py() if isinstance(value, pa.Scalar) else value for value in vector]
    if not isinstance(vector, (pa.Array, pa.ChunkedArray)):
        vector = pa.array(vector, type=column_type, from_pandas=True)
    vector = vector.cast(column_type)
    return pa.concat_arrays(vector.chunks if isinstance(vector, pa.ChunkedArray) else [vector])


def encode(column: Any) -> list[bytes]:
    """Returns the buffers of an array from `to_array`."""
    own = [buffer.to_pybytes() if buffer else b"" for buffer in column.buffers()[: column.type.num_buffers]]
    if pa.types.is_struct(column.type):
        return own + [buffer for index in range(column.type.num_fields) for buffer in encode(column.field(index))]
    is_list = isinstance(column.type, LIST_TYPES)
    has_offsets = is_list or column.type in (pa.string(), pa.binary())
    own[1] = own[1][: 4 * (len(column) + 1) if has_offsets else (len(column) * column.type.bit_width + 7) // 8]
    return own + encode(column.values) if is_list else own
