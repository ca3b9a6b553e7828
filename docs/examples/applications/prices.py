"""Serves the prices of products, with Redis as a cache for the rendered responses.

A reader can load a price, be overtaken by a writer, and then fill the cache with the old price. So the key of a cache
entry includes the row's version, which each read looks up first.

BUG=stale-cache  has one entry for each product, which a write deletes
"""

import json
import os

from common import database, selected_bug
from flask import Flask, Response, request
from redis import Redis

BUG = selected_bug("stale-cache")

EXPIRY_S = 60

UPSERT = """INSERT INTO prices VALUES (%s, %s)
ON CONFLICT (product) DO UPDATE SET price = excluded.price, version = prices.version + 1"""

app = Flask(__name__)
cache = Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2)


@app.put("/prices/<product>")
def set_price(product: str) -> Response:
    database().execute(UPSERT, [product, request.json["price"]])
    if BUG == "stale-cache":
        cache.delete(product)
    return Response(status=204)


@app.get("/prices/<product>")
def get_price(product: str) -> Response:
    key = product if BUG == "stale-cache" else f"{product}:{current_version(product)}"
    body = cache.get(key)

    if body is None:
        row = database().execute("SELECT price FROM prices WHERE product = %s", [product]).fetchone()
        if row is None:
            return Response(status=404)
        body = json.dumps({"price": row[0]})
        cache.set(key, body, ex=EXPIRY_S)
    return Response(body, mimetype="application/json")


def current_version(product: str) -> int:
    row = database().execute("SELECT version FROM prices WHERE product = %s", [product]).fetchone()
    return row[0] if row else 0


@app.get("/health")
def health() -> str:
    database().execute("SELECT 1")
    cache.ping()
    return "ok"
