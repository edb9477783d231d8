"""Reads Weir's catalogue. `pg_catalog` does not suffice, because it omits everything that only jobs can read."""

import re
from dataclasses import dataclass
from enum import Enum
from typing import Any

from dbt_common.exceptions import DbtRuntimeError

from .connections import Rejection, WeirConnectionManager
from .text import identifier, literal, tokens

DEFAULT_SCHEMA = "public"
DEFAULT_DATABASE = "default_database"
SINK_COMMENT = "dbt sink"
"""Marks the table of a sink model."""

_MASK = "'******'"
_POSTGRES_TYPES = {
    "BOOLEAN": "boolean",
    "BYTES": "bytea",
    "CHAR": "text",
    "DATE": "date",
    "DOUBLE": "double precision",
    "FLOAT": "real",
    "TINYINT": "smallint",
    "SMALLINT": "smallint",
    "INT": "integer",
    "BIGINT": "bigint",
    "STRING": "text",
    "VARCHAR": "text",
    "TIME": "time without time zone",
    "TIMESTAMP": "timestamp without time zone",
    "TIMESTAMP_LTZ": "timestamp with time zone",
    "NUMERIC": "numeric",
    "ROW": "json",
    "MAP": "json",
}


class Kind(Enum):
    """The kinds of relations."""

    VIEW = "view"
    MATERIALIZED_VIEW = "materialized view"
    MATERIALIZED_TABLE = "materialized table"
    WRITABLE_TABLE = "writable table"
    SOURCE = "source"
    SINK = "sink"

    @property
    def keyword(self) -> str:
        """The words that follow DROP."""
        return "TABLE" if self in {Kind.WRITABLE_TABLE, Kind.SOURCE, Kind.SINK} else self.value.upper()


@dataclass(frozen=True)
class Name:
    """The name of a relation within the profile's namespace."""

    schema: str
    table: str

    def __str__(self) -> str:
        return f"{self.schema}.{self.table}"

    @property
    def sql(self) -> str:
        """The name as Weir's own statements spell it."""
        return f"{database_sql(self.schema)}.{identifier(self.table)}"


@dataclass(frozen=True)
class Stored:
    """An existing relation with the statement that SHOW CREATE prints for it."""

    kind: Kind
    statement: str


class Catalog:
    """Executes statements on the connection of the current thread. It caches nothing."""

    def __init__(self, connections: WeirConnectionManager, namespace: str) -> None:
        self.connections = connections
        self.namespace = namespace

    def rows(self, sql: str, *, is_logged: bool = True) -> list[tuple[Any, ...]]:
        """Executes a statement, and returns its rows, if any."""
        if is_logged:
            _, cursor = self.connections.add_query(sql, auto_begin=False)
        else:
            cursor = self.cursor()
            with self.connections.exception_handler(""):
                cursor.execute(sql)
        return list(cursor.fetchall()) if cursor.description else []

    def cursor(self) -> Any:
        """Returns a cursor of the driver."""
        return self.connections.get_thread_connection().handle.cursor()

    def schemas(self) -> list[str]:
        """Lists the schemas of the namespace."""
        return [DEFAULT_SCHEMA if name == DEFAULT_DATABASE else name for (name,) in self.rows("SHOW DATABASES")]

    def views(self, schema: str) -> set[str]:
        """Lists the plain views of a schema."""
        return {name for (name,) in self.rows(f"SHOW VIEWS FROM {database_sql(schema)}")}

    def materialized(self, schema: str) -> set[str]:
        """Lists the relations of a schema whose rows Weir stores."""
        names = (row[0].rpartition(".") for row in self.rows("SHOW MATERIALIZED TABLES"))
        return {table for database, _, table in names if (database or DEFAULT_SCHEMA) == schema}

    def names(self, schema: str) -> set[str]:
        """Lists all relations of a schema."""
        return {name for (name,) in self.rows(f"SHOW TABLES FROM {database_sql(schema)}")}

    def connector_tables(self, schema: str) -> set[str]:
        """Lists the sources and sinks of a schema."""
        return self.names(schema) - self.views(schema) - self.materialized(schema)

    def find(self, name: Name) -> Stored | None:
        """Returns a relation, if it exists."""
        if name.schema not in self.schemas() or name.table not in self.names(name.schema):
            return None
        if name.table in self.materialized(name.schema):
            statement = self.statement("MATERIALIZED TABLE", name)
            kinds = {"VIEW": Kind.MATERIALIZED_VIEW, "TABLE": Kind.MATERIALIZED_TABLE}
            _, first, second, *_ = tokens(statement)
            return Stored(kinds[second] if first == "MATERIALIZED" else Kind.WRITABLE_TABLE, statement)
        if name.table in self.views(name.schema):
            return Stored(Kind.VIEW, self.statement("VIEW", name))
        statement = self.statement("TABLE", name)
        return Stored(Kind.SINK if is_sink(statement) else Kind.SOURCE, statement)

    def statement(self, keyword: str, name: Name) -> str:
        """Returns the output of SHOW CREATE."""
        return str(self.rows(f"SHOW CREATE {keyword} {name.sql}")[0][0])

    def columns(self, name: Name) -> dict[str, str]:
        """Returns Weir's type for each column. For a view that only queries can read, Weir prints no columns."""
        return {row[0]: row[1] for row in self.rows(f"DESCRIBE {name.sql}") if len(row) > 1}

    def query_columns(self, name: Name, query: str) -> dict[str, str]:
        """Returns the columns of a query that a job can run. It reads no rows."""
        probe = Name(name.schema, f"{name.table}__dbt_probe")
        self.rows(f"CREATE TEMPORARY VIEW {probe.sql} WITH ('dialect' = 'postgresql') AS\n{query}")
        try:
            return self.columns(probe)
        finally:
            self.rows(f"DROP TEMPORARY VIEW {probe.sql}")

    def table_statement(self, name: Name, definition: str) -> str:
        """Checks the definition of a connector's table, and returns what SHOW CREATE would print for it.

        The definition is neither logged nor stored, because Weir has yet to tell whether it contains a secret.
        """
        self.rows(f"CREATE TEMPORARY TABLE {name.sql}\n{definition}", is_logged=False)
        try:
            statement = self.statement("TABLE", name)
        finally:
            self.rows(f"DROP TEMPORARY TABLE {name.sql}")
        found = tokens(statement)
        if secrets := [found[index - 2] for index, token in enumerate(found) if token == _MASK]:
            raise DbtRuntimeError(
                f"The option {secrets[0]} of {name} contains a secret, which dbt would copy to its logs and artifacts. "
                "Store the secret in the cluster, and write 'secret:NAME' as the value."
            )
        return statement

    def postgres_columns(self, name: Name) -> dict[str, str]:
        """Returns PostgreSQL's type for each column. A missing or invalid relation has none."""
        listed = self.rows(
            "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute "
            "JOIN pg_class ON pg_class.oid = attrelid JOIN pg_namespace ON pg_namespace.oid = relnamespace "
            f"WHERE nspname = {literal(name.schema)} AND relname = {literal(name.table)} AND attnum > 0 ORDER BY attnum"
        )
        if listed:
            return {row[0]: row[1] for row in listed}
        try:
            return {column: postgres_type(type_name) for column, type_name in self.columns(name).items()}
        except Rejection as error:
            if error.sqlstate is None or not error.sqlstate.startswith("42"):
                raise
            return {}


def database_sql(schema: str) -> str:
    """Returns a schema as Weir's own statements spell it."""
    return identifier(DEFAULT_DATABASE if schema == DEFAULT_SCHEMA else schema)


def is_sink(statement: str) -> bool:
    """Returns whether a connector's table belongs to a sink model."""
    return f"\nCOMMENT {literal(SINK_COMMENT)}\n" in statement


def postgres_type(type_name: str) -> str:
    """Returns the type under which PostgreSQL clients receive one of Weir's types."""
    type_name = type_name.removesuffix(" NOT NULL")
    if element := re.fullmatch(r"ARRAY<(.*)>", type_name):
        inner = postgres_type(element[1])
        return "json" if inner == "json" or inner.endswith("[]") else f"{inner}[]"
    if type_name.startswith("DECIMAL"):
        return "numeric" + type_name.removeprefix("DECIMAL").replace(" ", "")
    return _POSTGRES_TYPES.get(re.split(r"[(<]", type_name)[0], type_name.lower())
