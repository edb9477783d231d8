"""Imports a function, and derives its signature from its decorator or its type hints."""

from __future__ import annotations

import copy
import dataclasses
import dis
import functools
import importlib
import inspect
import os
import pickle
import sys
import typing
import zipfile
from collections import abc
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Any

from . import requirements
from .api import Declaration, FunctionContext, TableFunction
from .datatypes import FRACTIONS, INTEGERS, DataType, UsageError, declared_type, hinted_type, row_of, without_none

ARCHIVE_SUFFIXES = (".zip", ".whl", ".egg")
ROW_SOURCES = (abc.Iterator, abc.Iterable, abc.Generator)
VECTOR_LIBRARIES = {"pandas": "pandas", "pyarrow": "arrow"}


def load(definition: dict[str, Any]) -> UserFunction:
    files = [Path(file).absolute() for file in definition["files"]]
    requirements.install(files)
    for file in reversed(files):
        if file.name not in requirements.FILE_NAMES:
            add_to_path(file)
    module_name, _, name = definition["identifier"].rpartition(".")
    if definition["source"] is not None:
        module_name = write_module(name, definition["source"])
    if not module_name:
        raise UsageError(f"{name!r} does not have the form 'module.name'")
    importlib.invalidate_caches()
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        raise UsageError(f"module {error.name} is neither in 'python.files' nor installed in {sys.prefix}") from error
    if not hasattr(module, name):
        raise UsageError(f"its module does not define {name}")
    found = getattr(module, name)
    # The only literals of a Python call are the arguments that it omits.
    omitted = [int(position) for position in definition["literals"]]
    declaration = found if isinstance(found, Declaration) else Declaration(found)
    return UserFunction(declaration, len(definition["arguments"]), omitted)


def add_to_path(file: Path) -> None:
    directory = str(file.parent)
    if directory in sys.path:
        return
    if file.suffix in ARCHIVE_SUFFIXES:
        # The server deletes the files, and may be another user.
        mask = os.umask(0)
        with zipfile.ZipFile(file) as archive:
            archive.extractall(directory)
        os.umask(mask)
    sys.path.insert(0, directory)


def write_module(function: str, source: str) -> str:
    """Stores source code from a script, under a name that survives edits because pickled accumulators contain it."""
    name = "inline_" + "".join(character if character.isalnum() else "_" for character in function)
    while (file := Path(__file__).parents[1] / f"{name}.py").exists() and file.read_bytes() != source.encode():
        name += "_"
    file.write_bytes(source.encode())
    return name


class UserFunction:
    """An instance of a function, with the properties that its declaration states or implies."""

    def __init__(self, declaration: Declaration, argument_count: int, omitted: list[int]) -> None:
        self.declaration = declaration
        self.argument_count = argument_count
        self.omitted = omitted
        self.instance = instantiate(declaration.target)
        self.has_accumulator = hasattr(self.instance, "create_accumulator")
        self.method: Any = getattr(self.instance, "accumulate" if self.has_accumulator else "eval", self.instance)
        if not callable(self.method) or inspect.iscoroutinefunction(self.method):
            raise UsageError("it is not a synchronous function, and has no such method eval or accumulate")
        self.declared_result = declaration.result_type
        if self.declared_result is None and hasattr(self.instance, "get_result_type"):
            self.declared_result = self.instance.get_result_type()
        # As in PyFlink, hints mean nothing if the result type is declared.
        self.hints: dict[str, Any] = {}
        if self.declared_result is None:
            self.hints = type_hints(self.method)
            if self.has_accumulator:
                self.hints["return"] = type_hints(self.instance.get_value).get("return")
        libraries = filter(None, map(vector_library, self.hints.values()))
        self.func_type = declaration.func_type or next(libraries, "general")
        if self.func_type not in ("general", *VECTOR_LIBRARIES.values()):
            raise UsageError(f"func_type is {self.func_type!r}, but must be 'general', 'pandas' or 'arrow'")
        self.kind = self._infer_kind()
        self.parameters = single_parameters(self.method)[self.has_accumulator :]
        self.method = self.by_position(self.method)

    def by_position(self, method: Any) -> Any:
        """Returns a method that takes all arguments by position, and replaces those that were omitted with defaults."""
        keywords = self._keyword_names()
        if not self.omitted and not keywords:
            return method
        defaults = {position + self.has_accumulator: self.parameters[position].default for position in self.omitted}

        @functools.wraps(method, updated=())
        def call(*arguments: Any) -> Any:
            values = list(map(defaults.get, range(len(arguments)), arguments))
            positional = len(values) - len(keywords)
            return method(*values[:positional], **dict(zip(keywords, values[positional:])))

        return call

    def _keyword_names(self) -> list[str]:
        """Returns the names of the keyword-only parameters that the last arguments of the call belong to."""
        return [item.name for item in self.parameters[: self.argument_count] if item.kind is item.KEYWORD_ONLY]

    def open(self, context: FunctionContext) -> None:
        if hasattr(self.instance, "open"):
            self.instance.open(context)

    def close(self) -> None:
        if hasattr(self.instance, "close"):
            self.instance.close()

    def signature(self, given: list[DataType]) -> dict[str, Any]:
        deterministic = self.declaration.deterministic
        if deterministic is None:
            deterministic = not hasattr(self.instance, "is_deterministic") or self.instance.is_deterministic()
        arguments = map(without_narrowing, self.parameter_types(given), given)
        can_merge = self.has_accumulator and self.func_type == "general" and has_working_merge(self.instance)
        return {
            "kind": self.kind,
            "arguments": [dataclasses.asdict(argument) for argument in arguments],
            "result": dataclasses.asdict(self._result_type()),
            "deterministic": bool(deterministic),
            "used_literals": self.omitted,
            "can_merge": can_merge,
            "has_views": can_merge and self._has_views(),
        }

    def _has_views(self) -> bool:
        try:
            return mentions_views(pickle.dumps(self.instance.create_accumulator()))
        except Exception:  # noqa: BLE001 - the method may depend on `open`, which planning does not call
            return True

    def named_parameters(self) -> list[dict[str, Any]]:
        return [{"name": item.name, "is_optional": item.default is not item.empty} for item in self.parameters]

    def _infer_kind(self) -> str:
        declared = self.declaration.kind
        result = self.hints.get("return")
        if self.func_type != "general":
            reduces = declared is None and result is not None and not vector_library(result)
            return "whole_group_aggregate" if reduces or self.has_accumulator or declared == "aggregate" else "scalar"
        if self.has_accumulator:
            return "retracting_aggregate" if hasattr(self.instance, "retract") else "aggregate"
        if declared == "aggregate":
            raise UsageError("an aggregate needs the method create_accumulator, or func_type='pandas'")
        yields_rows = isinstance(self.instance, TableFunction) or typing.get_origin(result) in ROW_SOURCES
        return declared or ("table" if yields_rows else "scalar")

    def _result_type(self) -> DataType:
        hint = self.hints.get("return")
        if isinstance(self.declared_result, (list, tuple)):
            return row_of(map(declared_type, self.declared_result))
        if self.declared_result is not None:
            result = declared_type(self.declared_result)
        elif hint is None:
            raise UsageError("it has no result type; add a hint such as '-> int', or use @udf(result_type=...)")
        elif self.kind == "table" and typing.get_origin(hint) in (list, *ROW_SOURCES):
            result = hinted_type(typing.get_args(hint)[0])
        else:
            result = hinted_type(hint)
        return row_of([result]) if self.kind == "table" and result.name != "ROW" else result

    def parameter_types(self, given: list[DataType]) -> list[DataType]:
        declared = self.declaration.input_types
        if declared is not None:
            declared = declared if isinstance(declared, (list, tuple)) else [declared]
            without_argument = self.parameters[len(given) : len(declared)]
            optional = sum(item.default is not item.empty for item in without_argument)
            is_untyped = any(position not in self.omitted for position in range(len(declared), len(given)))
            if is_untyped or len(given) + optional < len(declared):
                raise UsageError(f"it takes {len(declared)} arguments, not {len(given)}")
            return [*map(declared_type, declared[: len(given)]), *given[len(declared) :]]
        accumulator = [()] if self.has_accumulator else []
        keywords = self._keyword_names()
        positional = len(given) - len(keywords)
        try:
            signature = inspect.signature(self.method)
            bound = signature.bind(*accumulator, *given[:positional], **dict(zip(keywords, given[positional:])))
        except TypeError as error:
            raise UsageError(f"the call does not match its parameters: {error}") from None
        except ValueError:
            # Some native functions have no signature.
            return given
        expected = []
        for name, value in bound.arguments.items():
            values = value if isinstance(value, tuple) else (value,)
            expected += [argument_type(self.hints.get(name), item) for item in values if isinstance(item, DataType)]
        return expected


def single_parameters(method: Any) -> list[inspect.Parameter]:
    """Lists the parameters that precede `*args` and `**kwargs`. Some native functions have no signature."""
    try:
        parameters = inspect.signature(method).parameters.values()
    except ValueError:
        return []
    return list(takewhile(lambda item: item.kind not in (item.VAR_POSITIONAL, item.VAR_KEYWORD), parameters))


def has_working_merge(instance: Any) -> bool:
    """A `merge` that never reads the other accumulators is a stub, which would lose rows or fail."""
    merge = getattr(instance, "merge", None)
    code = getattr(merge, "__code__", None)
    if code is None or code.co_flags & inspect.CO_VARARGS or not code.co_argcount:
        return callable(merge)
    others = code.co_varnames[min(code.co_argcount, 2 + inspect.ismethod(merge)) - 1]
    operands = (step.argval for step in dis.get_instructions(code) if step.opname != "LOAD_CONST")
    # One instruction can load two variables.
    return any(others in operand if isinstance(operand, tuple) else operand == others for operand in operands)


def mentions_views(pickled: bytes) -> bool:
    """Returns whether a pickle may have a view, or the reference to a stored one."""
    return b"weir_functions.views" in pickled or b"weir_functions.lazy_views" in pickled


def instantiate(target: Any) -> Any:
    if isinstance(target, type):
        return target()
    # Each call has its own instance, unless the instance holds a resource that cannot be copied.
    with suppress(TypeError):
        return copy.deepcopy(target)
    return target


def type_hints(function: Any) -> dict[str, Any]:
    routine = function if hasattr(function, "__name__") else type(function).__call__
    return typing.get_type_hints(routine, include_extras=True)


def vector_library(hint: Any) -> str | None:
    """Returns the `func_type` that a hint such as `pandas.Series` implies."""
    if typing.get_origin(hint) is typing.Annotated:
        hint = typing.get_args(hint)[0]
    if not getattr(hint, "__name__", "").endswith(("Series", "DataFrame", "Array")):
        return None
    return VECTOR_LIBRARIES.get(hint.__module__.partition(".")[0])


def argument_type(hint: Any, given: DataType) -> DataType:
    """Returns the type to which an argument is cast. There is no cast if its values already match the hint."""
    if typing.get_origin(without_none(hint)) is typing.Annotated:
        return hinted_type(hint)
    try:
        hinted = hinted_type(hint)
    except UsageError:
        return given
    is_integer = hinted.name in INTEGERS and given.name in INTEGERS
    return given if is_integer or (hinted.name == given.name.removesuffix("_LTZ") and not hinted.children) else hinted


def without_narrowing(wanted: DataType, given: DataType) -> DataType:
    """Returns `wanted`, except that numbers keep their type wherever a cast could overflow or discard digits."""
    if wanted.children and wanted.name == given.name and len(wanted.children) == len(given.children):
        return dataclasses.replace(wanted, children=tuple(map(without_narrowing, wanted.children, given.children)))
    if wanted.name == given.name == "DECIMAL":
        fits = given.scale <= wanted.scale and given.precision - given.scale <= wanted.precision - wanted.scale
        return wanted if fits else given
    numbers = INTEGERS + FRACTIONS
    # A function that expects a Decimal cannot compute with a float.
    if wanted.name != "DECIMAL" and wanted.name in numbers and given.name in numbers:
        return max(wanted, given, key=lambda number: numbers.index(number.name))
    return wanted
