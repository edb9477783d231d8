"""Tests ADBC, Django, Ibis and pgcli against the server whose URL is the first argument."""

import io
import runpy
import sys
import tempfile
from decimal import Decimal
from urllib.parse import urlparse

import adbc_driver_postgresql.dbapi
import django
import ibis
from django.conf import settings
from django.core.management import call_command
from django.db import transaction
from django.db.models import Sum
from pgcli.pgexecute import PGExecute
from pgspecial.main import PGSpecial

URL = sys.argv[1]
TABLES = ["things", "totals"]


def check(found, expected):
    assert found == expected, (found, expected)


def check_adbc():
    with adbc_driver_postgresql.dbapi.connect(URL) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT * FROM things ORDER BY id")
        things = cursor.fetch_arrow_table()
        check((things.num_rows, things["codes"][0].as_py()), (300, [1, 7]))
        check(connection.adbc_get_table_schema("things"), things.schema)
        cursor.execute("SELECT name FROM things WHERE id = $1", (1,))
        check(cursor.fetchall(), [("té'a",)])
        objects = connection.adbc_get_objects(catalog_filter=urlparse(URL).path[1:], db_schema_filter="public")
        [database] = objects.read_all().to_pylist()
        check(sorted(table["table_name"] for table in database["catalog_db_schemas"][0]["db_schema_tables"]), TABLES)


def check_django():
    url = urlparse(URL)
    address = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:]}
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **address}})
    django.setup()
    source = io.StringIO()
    call_command("inspectdb", stdout=source)
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", suffix=".py") as module:
        module.write(source.getvalue().replace("managed = False", "app_label = 'weir'"))
        module.flush()
        models = runpy.run_path(module.name, run_name="models")
    things = models["Things"].objects
    with transaction.atomic(), transaction.atomic():
        check(things.get(name__icontains="TÉ").pk, 1)
    check(things.filter(id__in=[1, 2]).aggregate(Sum("price")), {"price__sum": Decimal("-12.50")})
    check(len(list(things.iterator(chunk_size=70))), 300)


def check_ibis():
    connection = ibis.connect(URL)
    check(sorted(connection.list_tables()), TABLES)
    things = connection.table("things")
    check(things.schema()["price"], ibis.dtype("decimal(10, 2)"))
    groups = things.group_by("active").aggregate(last=things.id.max()).order_by("last")
    check(groups.to_pyarrow().to_pylist(), [{"active": True, "last": 1}, {"active": None, "last": 300}])


def check_pgcli():
    executor = PGExecute(dsn=URL)
    check(sorted(name for schema, name in executor.tables() if schema == "public"), TABLES)
    check([column[2] for column in executor.table_columns() if column[1] == "totals"], ["customer", "total"])
    check(list(executor.foreignkeys()), [])
    assert "lower" in {function.func_name for function in executor.functions()}
    [description] = executor.run(r"\d totals", PGSpecial())
    check([row[:2] for row in description[1]], [["customer", "integer"], ["total", "integer"]])


check_adbc()
check_django()
check_ibis()
check_pgcli()
