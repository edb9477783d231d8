"""Answers requests in order, until the server closes the pipe or a function fails."""

from __future__ import annotations

import logging
import os
import traceback
from contextlib import ExitStack
from typing import Any

from . import pyflink_modules
from .aggregates import Aggregation
from .api import FunctionContext
from .calls import Call
from .channel import Channel
from .datatypes import DataType, UsageError
from .loader import load


def serve(channel: Channel, cleanup: ExitStack) -> None:
    calls: dict[int, Call] = {}
    for header, buffers in channel.requests():
        if header["request"] == "evaluate":
            channel.send({"response": "done"}, calls[header["id"]].evaluate(buffers, header["rows"]))
        elif header["request"] == "try_evaluate":
            try:
                results = calls[header["id"]].evaluate(buffers, header["rows"])
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001 - the server looks for the row that caused it
                channel.send({**describe(error), "response": "rejected"})
            else:
                channel.send({"response": "done"}, results)
        elif header["request"] == "accumulate":
            channel.send({"response": "done"}, Aggregation(calls[header["id"]], header).run(buffers))
        elif header["request"] == "finish":
            channel.send({"response": "done"}, calls[header["id"]].finish())
        elif header["request"] == "describe":
            channel.send({"response": "parameters", "parameters": load(header["function"]).named_parameters()})
        else:
            function = load(header["function"])
            arguments = [DataType.from_wire(argument) for argument in header["function"]["arguments"]]
            if header["request"] == "resolve":
                channel.send({"response": "signature", **function.signature(arguments)})
                continue
            # This has no effect if the module has configured logging itself.
            logging.basicConfig(level=logging.INFO)
            function.open(FunctionContext(header["parameters"]))
            cleanup.callback(function.close)
            calls[header["id"]] = Call(function, arguments, DataType.from_wire(header["result"]), channel)
            channel.send({"response": "done"})


def describe(error: BaseException) -> dict[str, Any]:
    """Returns an error response, whose stack trace begins in the user's code."""
    if isinstance(error, UsageError):
        return {
            "response": "error",
            "message": str(error),
            "detail": repr(error.__cause__)[:1000] if error.__cause__ else None,
        }
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__package__") in (__package__, "importlib"):
        frames = frames.tb_next
    lines = traceback.format_exception(type(error), error, frames)
    trace = "".join(line[:4000] for line in lines)[-50_000:]
    return {"response": "error", "message": f"{type(error).__name__} was raised", "detail": trace, "is_exception": True}


def main() -> None:
    channel = Channel()
    pyflink_modules.install()
    with ExitStack() as cleanup:
        try:
            serve(channel, cleanup)
        except BaseException as error:  # noqa: BLE001 - even SystemExit is the function's failure
            channel.send(describe(error))
    # Threads that a function has started must not keep the worker alive.
    os._exit(0)


if __name__ == "__main__":
    main()
