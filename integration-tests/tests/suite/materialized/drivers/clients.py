"""Tests psycopg, asyncpg, SQLAlchemy and pandas against the server whose URL is the first argument."""

import asyncio
import json
import sys
import threading
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import asyncpg
import pandas as pd
import psycopg
import sqlalchemy

URL = sys.argv[1]
SEEN = datetime(2026, 1, 2, 3, 4, 5, 678000, tzinfo=UTC)
THING = {
    "id": 1,
    "name": "té'a",
    "price": Decimal("-12.50"),
    "ratio": 0.25,
    "active": True,
    "born": date(1999, 12, 31),
    "seen": SEEN.replace(tzinfo=None),
    "tags": ["a b", None],
    "place": {"city": "Oslo", "zip": None},
    "seenAt": SEEN,
    "codes": [1, 7],
    "bytes": "té'a".encode(),
}
COMPARABLE = ["id", "name", "price", "ratio", "active", "born", "seen", "seenAt", "bytes"]


def check(found, expected):
    assert found == expected, (found, expected)


def sqlstate(connection, statement):
    try:
        connection.execute(statement)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def check_psycopg():
    with psycopg.connect(URL) as connection:
        for binary, mark in [(False, "%t"), (True, "%b")]:
            found = connection.execute(f"SELECT * FROM things WHERE id = {mark}", [1], binary=binary)
            check(found.fetchall(), [tuple(THING.values())])
            for name in COMPARABLE:
                found = connection.execute(f"SELECT min(id) FROM things WHERE {name} = {mark}", [THING[name]])
                check((name, found.fetchall()), (name, [(1,)]))
            found = connection.execute(f"SELECT id FROM things WHERE id = ANY({mark}) ORDER BY 1", [[3, 2, 999]])
            check(found.fetchall(), [(2,), (3,)])
            check(connection.execute(f"SELECT {mark}", [timedelta(1, 2)], binary=binary).fetchall(), [(timedelta(1, 2),)])
        check(connection.execute("SELECT count(*) FROM things WHERE id > %s", ["99"]).fetchall(), [(201,)])
        check(connection.execute("SELECT count(*) FROM things WHERE id > '99'").fetchall(), [(201,)])
        with connection.cursor("server_side") as cursor:
            cursor.execute("SELECT id FROM things ORDER BY id")
            check([row[0] for row in cursor], list(range(1, 301)))
        check(sqlstate(connection, "SELECT missing FROM things"), "42703")
        check(sqlstate(connection, "SELECT 1"), "25P02")


def check_cancellation():
    with psycopg.connect(URL, autocommit=True) as connection:
        is_over = threading.Event()

        def cancel():
            while not is_over.wait(0.1):
                connection.cancel_safe()

        thread = threading.Thread(target=cancel)
        thread.start()
        state = sqlstate(connection, "SELECT max(n % 7) FROM generate_series(1, 100000000000) n")
        is_over.set()
        thread.join()
        check(state, "57014")
        check(sqlstate(connection, "SELECT " + "1 + " * 3000 + "1"), "54001")


def changes_until_commit(connection):
    changes = []
    while True:
        operation, position, *row = connection.execute("FETCH 1 FROM changes").fetchone()
        if operation == "commit":
            return changes, position
        changes.append((operation, *row))


def check_subscription_and_isolation():
    with psycopg.connect(URL) as connection, psycopg.connect(URL, autocommit=True) as other:
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        check(connection.execute("SELECT total FROM totals WHERE customer = 2").fetchall(), [(5,)])
        connection.execute("DECLARE changes CURSOR FOR SUBSCRIBE totals")
        rows, position = changes_until_commit(connection)
        check(sorted(rows), [("+I", 1, 10), ("+I", 2, 5)])
        other.execute("INSERT INTO orders VALUES (2, 1)")
        update = [("-U", 2, 5), ("+U", 2, 6)]
        while not (changes := changes_until_commit(connection)[0]):
            pass
        check(changes, update)
        check(connection.execute("SELECT total FROM totals WHERE customer = 2").fetchall(), [(5,)])
        connection.commit()
        check(connection.execute("SELECT total FROM totals WHERE customer = 2").fetchall(), [(6,)])
        connection.execute(f"DECLARE changes CURSOR FOR SUBSCRIBE totals AFTER '{position}'")
        check(changes_until_commit(connection)[0], update)
        check(sqlstate(other, f"SUBSCRIBE things AFTER '{position}'"), "72000")


async def check_asyncpg():
    connection = await asyncpg.connect(URL)
    row = dict(await connection.fetchrow("SELECT * FROM things WHERE id = $1", 1))
    check(row | {"place": json.loads(row["place"])}, THING)
    for name in COMPARABLE:
        check((name, await connection.fetchval(f"SELECT min(id) FROM things WHERE {name} = $1", THING[name])), (name, 1))
    check(await connection.fetchval("SELECT count(*) FROM things WHERE id = ANY($1)", [5, 6]), 2)
    check(len(await connection.fetch("SELECT id FROM things LIMIT $1", 7)), 7)
    async with connection.transaction():
        check(len([row async for row in connection.cursor("SELECT id FROM things", prefetch=70)]), 300)
    await connection.close()


def check_sqlalchemy():
    engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))
    check(sorted(sqlalchemy.inspect(engine).get_table_names()), ["things", "totals"])
    table = sqlalchemy.Table("things", sqlalchemy.MetaData(), autoload_with=engine)
    check([column.name for column in table.primary_key], ["id"])
    check(str(table.c.price.type), "NUMERIC(10, 2)")
    frame = pd.read_sql_table("things", engine)
    check((list(frame.columns), len(frame)), (list(THING), 300))
    check(pd.read_sql(sqlalchemy.select(table.c.name).where(table.c.id == 1), engine)["name"].tolist(), ["té'a"])


check_psycopg()
check_cancellation()
asyncio.run(check_asyncpg())
check_sqlalchemy()
check_subscription_and_isolation()
