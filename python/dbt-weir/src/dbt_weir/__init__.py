"""The dbt adapter for Weir. It is installed as `dbt.adapters.weir`."""

from pathlib import Path

from dbt.adapters.base import AdapterPlugin

from .adapter import WeirAdapter
from .connections import WeirCredentials

Plugin = AdapterPlugin(
    adapter=WeirAdapter,
    credentials=WeirCredentials,
    include_path=str(Path(__file__).with_name("include")),
    dependencies=["postgres"],
    project_name="dbt_weir",
)
