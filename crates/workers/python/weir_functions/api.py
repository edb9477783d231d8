"""The base classes and decorators with which functions are written for PyFlink."""

from __future__ import annotations

from dataclasses import dataclass
from types import GenericAlias
from typing import Any


class Metric:
    """A counter, meter or distribution that is not reported."""

    def __init__(self) -> None:
        self._count = 0

    def inc(self, n: int = 1) -> None:
        self._count += n

    def dec(self, n: int = 1) -> None:
        self._count -= n

    def mark_event(self, value: int = 1) -> None:
        self._count += value

    def update(self, value: int) -> None:
        self._count += 1

    def get_count(self) -> int:
        return self._count


class MetricGroup:
    def add_group(self, name: str, extra: str | None = None) -> MetricGroup:
        return self

    def counter(self, name: str, *_arguments: Any, **_options: Any) -> Metric:
        return Metric()

    meter = distribution = gauge = counter


@dataclass
class FunctionContext:
    """The argument of `open`."""

    parameters: dict[str, str]

    def get_job_parameter(self, key: str, default_value: str | None) -> str | None:
        return self.parameters.get(key, default_value)

    def get_metric_group(self) -> MetricGroup:
        return MetricGroup()


class UserDefinedFunction:
    def __class_getitem__(cls, parameters: Any) -> GenericAlias:
        return GenericAlias(cls, parameters)

    def open(self, function_context: FunctionContext) -> None:
        """Runs before the first call."""

    def close(self) -> None:
        """Runs after the last call."""

    def is_deterministic(self) -> bool:
        return True


class ScalarFunction(UserDefinedFunction):
    """A function whose method `eval` returns a value."""


class TableFunction(UserDefinedFunction):
    """A function whose method `eval` yields rows."""


class AggregateFunction(UserDefinedFunction):
    """A function with the methods `create_accumulator`, `accumulate`, `get_value` and optionally `retract`."""


@dataclass
class Declaration:
    """A function and the arguments of its decorator. The loader infers those that are `None`."""

    target: Any
    kind: str | None = None
    input_types: Any = None
    result_type: Any = None
    deterministic: bool | None = None
    func_type: str | None = None


def _declare(target: Any, *settings: Any) -> Any:
    if target is None:
        return lambda decorated: Declaration(decorated, *settings)
    return Declaration(target, *settings)


def udf(
    f: Any = None,
    input_types: Any = None,
    result_type: Any = None,
    deterministic: bool | None = None,
    name: str | None = None,
    func_type: str | None = None,
    udf_type: str | None = None,
) -> Any:
    return _declare(f, "scalar", input_types, result_type, deterministic, udf_type or func_type)


def udtf(
    f: Any = None,
    input_types: Any = None,
    result_types: Any = None,
    deterministic: bool | None = None,
    name: str | None = None,
) -> Any:
    return _declare(f, "table", input_types, result_types, deterministic, "general")


def udaf(
    f: Any = None,
    input_types: Any = None,
    result_type: Any = None,
    accumulator_type: Any = None,
    deterministic: bool | None = None,
    name: str | None = None,
    func_type: str | None = None,
) -> Any:
    return _declare(f, "aggregate", input_types, result_type, deterministic, func_type)
