"""Loads seeds into writable tables. Readers and dependants see either all of the old rows or all of the new ones."""

import io
from collections.abc import Iterable, Mapping, Sequence

from .catalog import Kind, Stored
from .connections import Rejection
from .models import Model, Outcome, group_clause, group_of
from .text import identifier, identifiers, tokens, unquote

_ESCAPES = str.maketrans({"\\": "\\\\", "\t": "\\t", "\n": "\\n", "\r": "\\r"})


def deploy_seed(
    model: Model, columns: Mapping[str, str], rows: Iterable[Sequence[object]], *, group: str, key: Sequence[str]
) -> Outcome:
    """Creates the table if necessary, and replaces its rows if they differ. `columns` has the type of each column."""
    stored = model.catalog.find(model.name)
    if stored is None:
        outcome = Outcome.CREATED
    elif stored.kind is not Kind.WRITABLE_TABLE:
        model.drop_other_kind(stored, Kind.WRITABLE_TABLE)
        outcome = Outcome.RECREATED
    elif (set(model.catalog.columns(model.name)), _key(stored), group_of(stored)) != (set(columns), list(key), group):
        model.drop_with_consent(stored, "its columns, its key or its group have changed")
        outcome = Outcome.RECREATED
    elif model.drop_for_full_refresh(stored):
        outcome = Outcome.RECREATED
    else:
        try:
            return Outcome.UPDATED if _replace_rows(model, columns, rows) else Outcome.UNCHANGED
        except Rejection as error:
            if not (error.sqlstate or "").startswith("22"):
                raise
            raise error.with_remedy(f"To change the types of the columns, run {model.full_refresh_command}.") from error
    items = [f"{identifier(column)} {type_name}" for column, type_name in columns.items()]
    items += [f"PRIMARY KEY ({identifiers(key)})"] if key else []
    model.catalog.rows(f"CREATE TABLE {model.name.sql} ({', '.join(items)}) {group_clause(group)}")
    _replace_rows(model, columns, rows)
    return outcome


def _key(stored: Stored) -> list[str]:
    found = tokens(stored.statement)
    if "PRIMARY" not in found:
        return []
    start = found.index("PRIMARY") + 3
    return [unquote(token) for token in found[start : found.index(")", start) : 2]]


def _replace_rows(model: Model, columns: Iterable[str], rows: Iterable[Sequence[object]]) -> bool:
    """Returns whether the rows have changed. They are compared after Weir has converted them to the columns' types."""
    catalog, table = model.catalog, model.name.sql

    def copy(statement: str, data: io.StringIO) -> None:
        with catalog.connections.exception_handler(statement):
            catalog.cursor().copy_expert(statement, data)

    def contents() -> list[str]:
        lines = io.StringIO()
        copy(f"COPY (SELECT * FROM {table}) TO STDOUT", lines)
        return sorted(lines.getvalue().split("\n"))

    data = io.StringIO("".join("\t".join(map(_field, row)) + "\n" for row in rows))
    has_changed = False
    catalog.rows("BEGIN")
    try:
        before = contents()
        catalog.rows(f"DELETE FROM {table}")
        copy(f"COPY {table} ({identifiers(columns)}) FROM STDIN", data)
        has_changed = contents() != before
    finally:
        catalog.rows("COMMIT" if has_changed else "ROLLBACK")
    return has_changed


def _field(value: object) -> str:
    return "\\N" if value is None else str(value).translate(_ESCAPES)
