"""Serves every import of `pyflink` from this package, whether or not PyFlink is installed.

A file often contains both functions and the program that submits them to Flink. Any name can therefore be imported,
but the names that functions do not need fail when they are used.
"""

from __future__ import annotations

import sys
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, NoReturn

from . import api
from .datatypes import DataType, DataTypes, UsageError
from .row import Row, RowKind
from .views import ListView, MapView

EXPORTS: list[Any] = [
    api.AggregateFunction,
    api.FunctionContext,
    api.MetricGroup,
    api.ScalarFunction,
    api.TableFunction,
    api.UserDefinedFunction,
    api.udaf,
    api.udf,
    api.udtf,
    DataType,
    DataTypes,
    ListView,
    MapView,
    Row,
    RowKind,
]


class UnavailableClass(type):
    """The type of a placeholder, which can serve as a base class or a type hint."""

    def __call__(cls, *_arguments: Any, **_options: Any) -> NoReturn:
        raise UsageError(f"PyFlink's {cls.__name__} is not available; move its use under if __name__ == '__main__'")

    def __getattr__(cls, name: str) -> Any:
        return placeholder(name, f"{cls.__name__}.")


def placeholder(name: str, prefix: str = "") -> Any:
    if name.startswith("_"):
        raise AttributeError(name)
    return UnavailableClass(prefix + name, (), {})


class PyFlinkImporter(MetaPathFinder, Loader):
    def find_spec(self, fullname: str, path: Any, target: ModuleType | None = None) -> ModuleSpec | None:
        return ModuleSpec(fullname, self, is_package=True) if fullname.partition(".")[0] == "pyflink" else None

    def exec_module(self, module: ModuleType) -> None:
        exports = {export.__name__: export for export in EXPORTS}
        # In `pyflink.table`, `udf` is a module. A wildcard import must not replace the decorator with it.
        wildcard = [name for name in exports if name != "udf" or module.__name__.endswith(".udf")]
        vars(module).update(exports, __all__=wildcard, __getattr__=placeholder)


def install() -> None:
    sys.meta_path.insert(0, PyFlinkImporter())
