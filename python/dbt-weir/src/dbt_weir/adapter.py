"""The class that dbt calls. It translates between dbt's objects and the modules that deploy models."""

import re
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from dbt.adapters.base import AdapterConfig, ConstraintSupport, available
from dbt.adapters.contracts.relation import Policy
from dbt.adapters.postgres import PostgresAdapter, PostgresRelation
from dbt_common.contracts.constraints import ConstraintType
from dbt_common.exceptions import DbtRuntimeError

import weir

from . import indexes, models, seeds, sinks
from .catalog import DEFAULT_DATABASE, DEFAULT_SCHEMA, Catalog, Name, postgres_type
from .connections import Rejection, WeirConnectionManager
from .models import DEFAULT_GROUP, Model, Outcome

if TYPE_CHECKING:
    import agate

_INT_LIMIT = 2**31
_CATALOG_COLUMNS = [
    "table_database",
    "table_schema",
    "table_name",
    "table_type",
    "table_comment",
    "column_name",
    "column_index",
    "column_type",
    "column_comment",
    "table_owner",
]


def _for_macros[Method: Callable[..., object]](method: Method) -> Method:
    """Lets macros call a method. It returns nothing while dbt parses the project."""
    available.parse_none(method)
    return method


@dataclass(frozen=True, eq=False, repr=False)
class WeirRelation(PostgresRelation):  # type: ignore[misc, unused-ignore]
    """A relation whose name omits the namespace, which the script of a job cannot contain."""

    include_policy: Policy = field(default_factory=lambda: Policy(database=False))
    require_alias: bool = False

    def render(self) -> str:
        """Returns the name as SQL. Weir would rewrite `public` in a definition, which would then look changed."""
        if self.schema == DEFAULT_SCHEMA:
            return str(self.replace_path(schema=DEFAULT_DATABASE).render())
        return str(super().render())


@dataclass
class WeirConfig(AdapterConfig):  # type: ignore[misc, unused-ignore]
    """The configs that Weir adds to those of dbt."""

    table_group: str | None = None
    primary_key: list[str] | str | None = None
    refresh_interval_ms: int | None = None
    indexes: list[dict[str, Any]] | None = None
    connector_options: dict[str, Any] | None = None
    job_options: dict[str, Any] | None = None
    from_now: bool | None = None


class WeirAdapter(PostgresAdapter):  # type: ignore[misc, unused-ignore]
    """Deploys models to Weir, and describes its relations."""

    ConnectionManager = WeirConnectionManager
    Relation = WeirRelation
    AdapterSpecificConfigs = WeirConfig
    CONSTRAINT_SUPPORT = dict.fromkeys(ConstraintType, ConstraintSupport.NOT_SUPPORTED)

    def __init__(self, config: Any, mp_context: Any) -> None:
        super().__init__(config, mp_context)
        self._catalog = Catalog(self.connections, config.credentials.database)
        # Weir runs the statements of a group one at a time, and fails one that has waited for a minute.
        self._group_locks: defaultdict[str, threading.Lock] = defaultdict(threading.Lock)

    @_for_macros
    def deploy_model(self, materialization: str, relation: Any, node: Any, sql: str, is_full_refresh: bool) -> str:
        """Makes a source, a view or a materialized view match its model, and returns the outcome."""
        model = self._model(relation, node, is_full_refresh)
        config = node["config"]
        if materialization == "materialized_view":
            return self._deploy_table(
                model,
                config,
                lambda group: models.deploy_materialized_view(
                    model, sql, group=group, key=_key(config), refresh_interval_ms=config.get("refresh_interval_ms")
                ),
            )
        deploy = models.deploy_source if materialization == "source" else models.deploy_view
        with self._group_locks[config.get("table_group") or DEFAULT_GROUP]:
            return deploy(model, sql).value

    @_for_macros
    def deploy_sink(self, relation: Any, node: Any, sql: str, is_full_refresh: bool, plans_only: bool) -> str:
        """Makes the job of a sink match its model, and returns the outcome."""
        config = node["config"]
        sink = sinks.Sink(
            self._model(relation, node, is_full_refresh),
            self._client(),
            sql,
            options=config.get("connector_options") or {},
            key=_key(config),
            settings=config.get("job_options") or {},
            from_now=bool(config.get("from_now")),
        )
        return (Outcome.PLANNED if plans_only else sink.deploy()).value

    @_for_macros
    def deploy_seed(self, relation: Any, node: Any, table: agate.Table, is_full_refresh: bool) -> str:
        """Makes a writable table match its seed, and returns the outcome."""
        model = self._model(relation, node, is_full_refresh)
        config = node["config"]
        types = config.get("column_types") or {}
        fold = str.lower if config.get("quote_columns") is False else str
        columns = {
            fold(column): types.get(column) or self.convert_type(table, position)
            for position, column in enumerate(table.column_names)
        }
        return self._deploy_table(
            model, config, lambda group: seeds.deploy_seed(model, columns, table.rows, group=group, key=_key(config))
        )

    @_for_macros
    def drop_sink(self, schema: str, table: str) -> None:
        """Ends the job of a sink, and drops its table."""
        sinks.drop_sink(self._catalog, self._client(), Name(schema, table))

    def drop_relation(self, relation: Any) -> None:
        """Drops a relation of any kind with its dependants, if it exists."""
        self.cache_dropped(relation)
        name = _name(relation)
        if stored := self._catalog.find(name):
            Model(self._catalog, name, name.table, is_full_refresh=True).drop(stored, "dbt was told to drop it")

    def list_relations_without_caching(self, schema_relation: Any) -> list[Any]:
        """Lists the relations of a schema. Like `pg_catalog`, it calls materialized views tables."""
        schema = schema_relation.schema
        if schema not in self._catalog.schemas():
            return []
        views = self._catalog.views(schema)
        return [
            self.Relation.create(schema_relation.database, schema, name, type="view" if name in views else "table")
            for name in sorted(self._catalog.names(schema))
        ]

    def get_columns_in_relation(self, relation: Any) -> list[Any]:
        """Returns the columns of a relation, with PostgreSQL's types."""
        return self._columns(self._catalog.postgres_columns(_name(relation)).items())

    def get_column_schema_from_query(self, sql: str) -> list[Any]:
        """Returns the columns of a query, even if only a job can run it."""
        try:
            _, cursor = self.connections.add_select_query(sql)
        except Rejection as error:
            try:
                columns = self._catalog.query_columns(Name(DEFAULT_SCHEMA, "query"), sql)
            except Rejection:
                raise error from None
            return self._columns((column, postgres_type(type_name)) for column, type_name in columns.items())
        names = ", ".join(f"format_type({column.type_code}, NULL)" for column in cursor.description)
        [types] = self._catalog.rows(f"SELECT {names}")
        return self._columns(zip((column.name for column in cursor.description), types, strict=True))

    @_for_macros
    def describe_relations(self, relations: Iterable[Any]) -> agate.Table:
        """Returns the rows of `dbt docs generate`. A relation without an identifier stands for its whole schema."""
        from dbt_common.clients.agate_helper import table_from_rows

        wanted: defaultdict[str, set[str | None]] = defaultdict(set)
        for relation in relations:
            wanted[relation.schema].add(relation.identifier)
        rows = []
        for schema in sorted(wanted.keys() & set(self._catalog.schemas())):
            types = dict.fromkeys(self._catalog.names(schema), "FOREIGN TABLE")
            types |= dict.fromkeys(self._catalog.views(schema), "VIEW")
            types |= dict.fromkeys(self._catalog.materialized(schema), "BASE TABLE")
            for table in sorted(types if None in wanted[schema] else types.keys() & wanted[schema]):
                columns = self._catalog.postgres_columns(Name(schema, str(table)))
                head = [self._catalog.namespace, schema, table, types[str(table)], None]
                for position, (column, type_name) in enumerate(columns.items(), 1):
                    rows.append([*head, column, position, type_name, None, None])
        return table_from_rows(rows, _CATALOG_COLUMNS, set(_CATALOG_COLUMNS) - {"column_index"})

    @classmethod
    def convert_number_type(cls, agate_table: agate.Table, col_idx: int) -> str:
        """Returns the type of a seed's numeric column."""
        if super().convert_number_type(agate_table, col_idx) != "integer":
            return "float8"
        return cls.convert_integer_type(agate_table, col_idx)

    @classmethod
    def convert_integer_type(cls, agate_table: agate.Table, col_idx: int) -> str:
        """Returns the type of a seed's column of whole numbers."""
        values = agate_table.columns[col_idx].values_without_nulls()
        return "integer" if all(-_INT_LIMIT <= value < _INT_LIMIT for value in values) else "bigint"

    def _link_cached_database_relations(self, schemas: set[str]) -> None:
        """The materializations ask Weir instead of dbt's cache, which therefore needs no dependencies."""

    def _model(self, relation: Any, node: Any, is_full_refresh: bool) -> Model:
        self.verify_database(relation.database)
        return Model(self._catalog, _name(relation), node["name"], bool(is_full_refresh))

    def _deploy_table(self, model: Model, config: Any, deploy: Callable[[str], Outcome]) -> str:
        group = config.get("table_group") or DEFAULT_GROUP
        column_lists = indexes.index_columns(config.get("indexes") or [])
        with self._group_locks[group]:
            outcome = deploy(group)
        if indexes.deploy_indexes(model, column_lists) and outcome is Outcome.UNCHANGED:
            outcome = Outcome.UPDATED
        return outcome.value

    def _client(self) -> weir.Client:
        try:
            client: weir.Client | None = self.config.credentials.client()
        except ValueError as error:
            raise DbtRuntimeError(f"The profile's http_url cannot be used: {error}") from error
        if client is None:
            raise DbtRuntimeError("A sink needs Weir's HTTP API. Add its address to the profile as http_url.")
        return client

    def _columns(self, columns: Iterable[tuple[str, str]]) -> list[Any]:
        described = []
        for column, type_name in columns:
            if sized := re.fullmatch(r"numeric\((\d+),(\d+)\)", type_name):
                described.append(self.Column(column, "numeric", None, int(sized[1]), int(sized[2])))
            elif sized := re.fullmatch(r"(character(?: varying)?)\((\d+)\)", type_name):
                described.append(self.Column(column, sized[1], int(sized[2])))
            else:
                described.append(self.Column(column, type_name))
        return described


def _name(relation: Any) -> Name:
    return Name(relation.schema, relation.identifier)


def _key(config: Any) -> list[str]:
    key = config.get("primary_key") or []
    return [key] if isinstance(key, str) else list(key)
