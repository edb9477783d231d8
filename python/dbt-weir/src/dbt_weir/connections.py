"""The profile's settings, and the connections to Weir's port for PostgreSQL clients."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, ClassVar

import psycopg2
from dbt.adapters.events.logging import AdapterLogger
from dbt.adapters.postgres import PostgresConnectionManager, PostgresCredentials
from dbt_common.exceptions import DbtDatabaseError

import weir

logger = AdapterLogger("Weir")

_JOB_NEEDED = "can be read without a job"
_JOB_NEEDED_HINT = (
    "dbt can query seeds, materialized views, and views of these, but not the table of a connector. "
    "Test or show a materialized view that reads it instead."
)


@dataclass
class WeirCredentials(PostgresCredentials):  # type: ignore[misc, unused-ignore]
    """A target of `profiles.yml`. `database` is the namespace, and `password` is a token."""

    user: str = ""
    port: int = 6132
    password: str = ""
    http_url: str | None = None

    _ALIASES: ClassVar[dict[str, str]] = {"namespace": "database", "dbname": "database", "token": "password"}

    def __post_init__(self) -> None:
        # The name `weir` selects the local admin, whose rights would replace those of a token.
        self.user = self.user or ("dbt" if self.password else "weir")
        # ROLLBACK does not undo Weir's DDL, and a transaction can write only one table.
        self.autocommit = True

    @property
    def type(self) -> str:
        """The name of the adapter."""
        return "weir"

    def _connection_keys(self) -> tuple[str, ...]:
        return ("host", "port", "http_url", "user", "database", "schema", "sslmode", "sslrootcert")

    def client(self) -> weir.Client | None:
        """Returns a client of the HTTP API, if the profile has its address."""
        if self.http_url is None:
            return None
        return weir.Client(self.http_url, token=self.password, ca=self.sslrootcert, namespace=self.database)


class Rejection(DbtDatabaseError):  # type: ignore[misc, unused-ignore]
    """An error that Weir has returned for a statement."""

    def __init__(self, message: str, sqlstate: str | None = None) -> None:
        super().__init__(message)
        self.sqlstate = sqlstate

    @property
    def is_about_dependants(self) -> bool:
        """Whether other objects have prevented a DROP."""
        return "because other objects depend on it" in self.msg

    def with_remedy(self, remedy: str) -> Rejection:
        """Returns the error with advice for dbt's users."""
        return Rejection(f"{self.msg}\n{remedy}", self.sqlstate)


class WeirConnectionManager(PostgresConnectionManager):  # type: ignore[misc, unused-ignore]
    """Commits every statement by itself, and reports Weir's warnings."""

    TYPE = "weir"

    @contextmanager
    def exception_handler(self, sql: str) -> Iterator[None]:
        """Converts the driver's errors, and logs the notices that a statement has caused."""
        try:
            yield
        except psycopg2.Error as error:
            rejection = Rejection(str(error).strip(), error.pgcode)
            raise (rejection.with_remedy(_JOB_NEEDED_HINT) if _JOB_NEEDED in str(error) else rejection) from error
        finally:
            self._log_notices()

    def cancel(self, connection: Any) -> None:
        """Interrupts the statement of a connection."""
        if not connection.handle.closed:
            connection.handle.cancel()

    def _log_notices(self) -> None:
        connection = self.get_thread_connection()
        if connection.state != "open":
            return
        notices = connection.handle.notices
        while notices:
            severity, _, message = notices.pop(0).partition(":")
            # dbt sends COMMIT before each hook that runs outside a transaction.
            is_relevant = severity == "WARNING" and "no transaction in progress" not in message
            (logger.warning if is_relevant else logger.debug)(f"{connection.name}: {message.strip()}")
