"""The client of postgresql.toml. It needs psycopg."""

import json
import os
import sys
from functools import cache

import psycopg


@cache
def database() -> psycopg.Connection:
    return psycopg.connect(host=os.environ["HOST"], user="postgres", autocommit=True, connect_timeout=2)


def execute(f: str, key: str, value: int) -> object:
    if f == "read":
        row = database().execute("SELECT v FROM registers WHERE k = %s", [key]).fetchone()
        return row and row[0]
    if f == "write":
        upsert = "INSERT INTO registers VALUES (%s, %s) ON CONFLICT (k) DO UPDATE SET v = excluded.v"
        database().execute(upsert, [key, value])
        return None
    if f == "healthy":
        database().execute("CREATE TABLE IF NOT EXISTS registers (k text PRIMARY KEY, v bigint)")
        return True
    raise NotImplementedError(f)


for line in sys.stdin:
    try:
        answer = {"type": "ok", "value": execute(**json.loads(line))}
    except psycopg.Error as error:
        database.cache_clear()
        answer = {"type": "info", "error": str(error)}
    print(json.dumps(answer), flush=True)
