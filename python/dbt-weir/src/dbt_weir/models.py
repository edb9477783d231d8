"""Makes sources, views and materialized views match their models.

A relation is changed in place, so it keeps its state and its dependants. Its dependants are dropped only by a full
refresh, and only after the new definition has been checked.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum

from dbt_common.exceptions import DbtRuntimeError

from .catalog import Catalog, Kind, Name, Stored
from .connections import Rejection, logger
from .text import identifiers, literal, options_of, outer_tokens, tokens, with_clause

DEFAULT_GROUP = "default"
_UNRELATED_STATES = ("08", "28", "42501", "53", "57")
"""Errors of connections, rights, resources and cancellations, which say nothing about a definition."""


class Outcome(Enum):
    """The effect of a model, as dbt's output reports it."""

    UNCHANGED = "UNCHANGED"
    CREATED = "CREATED"
    UPDATED = "UPDATED"
    RECREATED = "RECREATED"
    RESUMED = "RESUMED"
    SUSPENDED = "SUSPENDED"
    PLANNED = "PLANNED"


@dataclass(frozen=True)
class Model:
    """A model that is being run."""

    catalog: Catalog
    name: Name
    selector: str
    """The name by which `--select` finds the model."""
    is_full_refresh: bool

    @property
    def full_refresh_command(self) -> str:
        """The command that replaces the model and all that depend on it."""
        return f"`dbt build --full-refresh --select {self.selector}+`"

    def drop(self, stored: Stored, reason: str) -> None:
        """Drops the existing relation, which cannot be changed in place. A full refresh drops its dependants too."""
        if stored.kind is Kind.SINK:
            raise DbtRuntimeError(f"{self.name} is a sink. To end its job, run {drop_sink_command(self.name)}.")
        try:
            self.catalog.rows(f"DROP {stored.kind.keyword} {self.name.sql}{' CASCADE' * self.is_full_refresh}")
        except Rejection as error:
            if not error.is_about_dependants:
                raise
            remedy = f"Run {self.full_refresh_command}."
            if self.is_full_refresh:
                remedy = "End that job first. If it belongs to a sink, use `dbt run-operation drop_sink`."
            raise error.with_remedy(f"{self.name} must be dropped, because {reason}. {remedy}") from error

    def drop_other_kind(self, stored: Stored, kind: Kind) -> None:
        """Drops the relation of a model whose materialization has changed."""
        self.drop_with_consent(stored, f"it is a {stored.kind.value} and not a {kind.value}")

    def drop_with_consent(self, stored: Stored, reason: str) -> None:
        """Like `drop`, but only a full refresh discards stored rows, whose input may no longer exist."""
        if stored.kind not in {Kind.VIEW, Kind.SOURCE, Kind.SINK} and not self.is_full_refresh:
            raise DbtRuntimeError(
                f"{self.name} must be dropped, because {reason}. To discard its rows, run {self.full_refresh_command}."
            )
        self.drop(stored, reason)

    def drop_for_full_refresh(self, stored: Stored) -> bool:
        """Drops a relation in order to fill it again, unless that would interrupt the output of a job."""
        if not self.is_full_refresh:
            return False
        try:
            self.drop(stored, "this is a full refresh")
        except Rejection as error:
            if not error.is_about_dependants:
                raise
            logger.warning(f"{self.name} keeps its state in this full refresh, because a sink or another job reads it")
            return False
        return True

    def change(self, stored: Stored, statement: str, check: Callable[[], None] = lambda: None) -> Outcome:
        """Executes a statement that changes the relation in place or, in a full refresh, creates it again.

        `check` raises the error of a definition that is invalid by itself, unless the caller has ruled that out.
        """
        try:
            self.catalog.rows(statement)
            return Outcome.UPDATED
        except Rejection as error:
            if error.sqlstate is None or error.sqlstate.startswith(_UNRELATED_STATES):
                raise
            check()
            if not self.is_full_refresh:
                remedy = f"{self.name} is unchanged. To drop it and its dependants, run {self.full_refresh_command}."
                raise error.with_remedy(remedy) from error
        self.drop(stored, "it cannot be changed in place")
        self.catalog.rows(statement)
        return Outcome.RECREATED


def drop_sink_command(name: Name) -> str:
    """Returns the command that ends a sink's job and drops its table."""
    return f"`dbt run-operation drop_sink --args '{{name: {name}}}'`"


def deploy_source(model: Model, definition: str) -> Outcome:
    """Declares the table of a connector. `definition` is the part of CREATE TABLE that follows the name."""
    outer = outer_tokens(definition)
    if "WITH" not in outer or {"AS", "SELECT", ";"} & set(outer):
        raise DbtRuntimeError("A source model must have the form (column type, …) WITH ('connector' = '…', …).")
    wanted = model.catalog.table_statement(model.name, definition)
    stored = model.catalog.find(model.name)
    if stored and stored.kind is Kind.SOURCE:
        if stored.statement == wanted:
            return Outcome.UNCHANGED
        return model.change(stored, f"CREATE OR REPLACE TABLE {model.name.sql}\n{definition}")
    if stored:
        model.drop_other_kind(stored, Kind.SOURCE)
    model.catalog.rows(f"CREATE TABLE {model.name.sql}\n{definition}")
    return Outcome.RECREATED if stored else Outcome.CREATED


def deploy_view(model: Model, query: str) -> Outcome:
    """Declares a view. Weir itself ignores a replacement that changes nothing."""
    catalog, name = model.catalog, model.name
    clause = "WITH ('dialect' = 'postgresql')"
    try:
        catalog.query_columns(name, query)
    except Rejection as error:
        # A query can have forms that no job supports. Weir accepts such a view if it may choose the dialect.
        try:
            catalog.rows(f"SELECT FROM (\n{query}\n) AS model LIMIT 0")
        except Rejection:
            raise error from None
        clause = ""
    statement = f"CREATE OR REPLACE VIEW {name.sql} {clause} AS\n{query}"
    stored = catalog.find(name)
    if stored and stored.kind is Kind.VIEW:
        outcome = model.change(stored, statement)
        is_same = outcome is Outcome.UPDATED and catalog.statement("VIEW", name) == stored.statement
        return Outcome.UNCHANGED if is_same else outcome
    if stored:
        model.drop_other_kind(stored, Kind.VIEW)
    catalog.rows(statement)
    return Outcome.RECREATED if stored else Outcome.CREATED


def deploy_materialized_view(
    model: Model, query: str, *, group: str, key: Sequence[str], refresh_interval_ms: int | None
) -> Outcome:
    """Creates or alters a materialized view, and waits until it can be read."""
    catalog, name = model.catalog, model.name
    key_clause = f"(PRIMARY KEY ({identifiers(key)}) NOT ENFORCED)" if key else ""
    freshness = ""
    if refresh_interval_ms is not None:
        freshness = f"FRESHNESS = INTERVAL {literal(f'{refresh_interval_ms / 1000:.3f}')} SECOND"
    clauses = filter(None, [name.sql, key_clause, group_clause(group), freshness])
    statement = f"CREATE OR ALTER MATERIALIZED VIEW {' '.join(clauses)} AS\n{query}"

    def check() -> None:
        columns = catalog.query_columns(name, query)
        if missing := [column for column in key if column not in columns]:
            raise DbtRuntimeError(f"The primary_key of {name} has the column {missing[0]}, which the query lacks.")

    stored = catalog.find(name)
    if stored is None or _drop_if_needed(model, stored, group, check):
        catalog.rows(statement)
        outcome = Outcome.RECREATED if stored else Outcome.CREATED
    elif _definition(stored.statement) == _definition(statement):
        outcome = Outcome.UNCHANGED
    else:
        outcome = model.change(stored, statement, check)
    # The first table of a group is built in the background. A read also reports failed rows and staleness.
    catalog.rows(f"SELECT FROM {name.sql} LIMIT 1")
    return outcome


def _drop_if_needed(model: Model, stored: Stored, group: str, check: Callable[[], None]) -> bool:
    """Returns whether the relation had to make way for a new materialized view."""
    if stored.kind is not Kind.MATERIALIZED_VIEW:
        check()
        model.drop_other_kind(stored, Kind.MATERIALIZED_VIEW)
        return True
    if (old_group := group_of(stored)) != group:
        check()
        model.drop_with_consent(stored, f"it is in the group {old_group} and not in {group}")
        return True
    if model.is_full_refresh:
        check()
    return model.drop_for_full_refresh(stored)


def group_clause(group: str) -> str:
    """Returns the WITH clause for a group. Without one, a table that cannot join the default group gets its own job."""
    return with_clause({} if group == DEFAULT_GROUP else {"group": group})


def group_of(stored: Stored) -> str:
    """Returns the group of a materialized view or a writable table."""
    head, _ = _split_at_query(tokens(stored.statement))
    return options_of(" ".join(head)).get("group", DEFAULT_GROUP)


def _split_at_query(found: list[str]) -> tuple[list[str], list[str]]:
    position = found.index("AS") if "AS" in found else len(found)
    return found[:position], found[position + 1 :]


def _definition(statement: str) -> list[str]:
    """Returns the tokens of a materialized view's key, freshness and query."""
    head, query = _split_at_query(tokens(statement))
    key = head[head.index("PRIMARY") : head.index("ENFORCED")] if "PRIMARY" in head else []
    freshness = head[head.index("FRESHNESS") :] if "FRESHNESS" in head else []
    return key + freshness + query
