"""The exception for errors of the cluster and of the connection to it."""

from collections.abc import Mapping
from typing import Any, Self


class WeirError(Exception):
    """An error with one of Weir's error codes, such as `NOT_FOUND`."""

    def __init__(
        self, code: str, message: str, detail: str | None = None, hint: str | None = None, facts: Any = None
    ) -> None:
        super().__init__(code, message, detail, hint, facts)
        self.code = code
        self.message = message
        self.detail = detail
        self.hint = hint
        self.facts = facts

    @classmethod
    def from_json(cls, error: Mapping[str, Any]) -> Self:
        """Converts an error object of the API."""
        return cls(error["code"], error["message"], error.get("detail"), error.get("hint"), error.get("facts"))

    def __str__(self) -> str:
        return "\n".join(line for line in (f"{self.code}: {self.message}", self.detail, self.hint) if line)
