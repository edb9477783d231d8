"""Functions with plain type hints."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated

import pandas as pd
import pyarrow as pa

EVERY_TYPE = """ROW<a BOOLEAN, b TINYINT, c SMALLINT, d FLOAT, e DECIMAL(38, 2), f STRING, g BYTES, h DATE, i TIME(3),
    j TIME(6), k TIMESTAMP(9), l TIMESTAMP(3) WITH LOCAL TIME ZONE, m ARRAY<STRING>, n MAP<STRING, ARRAY<INT>>>"""


@dataclass
class Half:
    part: float
    tags: list[str]


def by_row(value: Annotated[object, EVERY_TYPE]) -> Annotated[object, EVERY_TYPE]:
    return value


def by_arrow(values: pa.Array) -> Annotated[pa.Array, EVERY_TYPE]:
    return pa.concat_arrays([values, values])[len(values) :]


def by_pandas(values: pd.DataFrame) -> Annotated[pd.DataFrame, EVERY_TYPE]:
    return values


def halves(number: float | None, *tags: str) -> Iterator[Half]:
    yield Half(number / 2, [repr(number), *tags])


def middle(values: pd.Series) -> float:
    return values.median()
