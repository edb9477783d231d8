"""Makes the indexes of a table match the `indexes` of its model. Indexes that dbt has not created are left alone."""

import hashlib
import re
from collections.abc import Sequence

from dbt_common.exceptions import DbtRuntimeError

from .catalog import Name
from .models import Model
from .text import literal

_OWN_NAME = re.compile(r".*_dbt_[0-9a-f]{12}")


def index_columns(configured: Sequence[object]) -> list[str]:
    """Checks the `indexes` of a model, and returns the list of columns of each."""
    lists = []
    for index in configured:
        if not isinstance(index, dict) or not isinstance(index.get("columns"), list) or not index["columns"]:
            raise DbtRuntimeError("Each entry of indexes must have the form {'columns': ['a', 'b DESC']}.")
        if index.get("unique") or index.get("type") not in {None, "btree"}:
            raise DbtRuntimeError("Weir has only B-tree indexes that are not unique. Remove `unique` and `type`.")
        lists.append(", ".join(index["columns"]))
    return lists


def deploy_indexes(model: Model, column_lists: Sequence[str]) -> bool:
    """Returns whether an index was created or dropped."""
    catalog, name = model.catalog, model.name
    wanted = {_index_name(name, columns): columns for columns in column_lists}
    listed = catalog.rows(
        "SELECT indexname FROM pg_indexes "
        f"WHERE schemaname = {literal(name.schema)} AND tablename = {literal(name.table)}"
    )
    existing = {index for (index,) in listed if _OWN_NAME.fullmatch(index)}
    for index in sorted(wanted.keys() - existing):
        catalog.rows(f'CREATE INDEX "{index}" ON {name.sql} ({wanted[index]})')
    for index in sorted(existing - wanted.keys()):
        catalog.rows(f"DROP INDEX {Name(name.schema, index).sql}")
    return existing != wanted.keys()


def _index_name(name: Name, columns: str) -> str:
    digest = hashlib.sha256(f"{name.table}\0{columns}".encode()).hexdigest()
    prefix = re.sub(r"\W", "_", name.table, flags=re.ASCII)[:40]
    return f"{prefix}_dbt_{digest[:12]}"
