"""Keeps each shopping cart as one document, which it edits under a lock in Redis.

The lock expires, so that a crashed holder cannot block a cart forever. A holder that was only slow may then overwrite
the work of its successors. So each holder takes a fencing token when it loads the cart, and only the newest may save.

BUG=no-fencing  saves the cart without checking the token
"""

import json
import os

from common import database, selected_bug
from flask import Flask, Response, request
from redis import Redis

BUG = selected_bug("no-fencing")

LOCK_EXPIRY_S = 1
LOCK_WAIT_S = 2
LOCK_POLL_S = 0.02

LOAD = "INSERT INTO carts VALUES (%s) ON CONFLICT (id) DO UPDATE SET token = carts.token + 1 RETURNING items, token"

app = Flask(__name__)
locks = Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2)


@app.post("/carts/<cart>/items")
def add_item(cart: str) -> Response:
    save = "UPDATE carts SET items = %(items)s WHERE id = %(cart)s"
    if BUG != "no-fencing":
        save += " AND token = %(token)s"

    with locks.lock(cart, timeout=LOCK_EXPIRY_S, sleep=LOCK_POLL_S, blocking_timeout=LOCK_WAIT_S):
        items, token = database().execute(LOAD, [cart]).fetchone()
        items.append(request.json["item"])
        saved = database().execute(save, {"items": json.dumps(items), "cart": cart, "token": token})
    return Response(status=201 if saved.rowcount else 409)


@app.get("/carts/<cart>/items")
def list_items(cart: str) -> list[int]:
    row = database().execute("SELECT items FROM carts WHERE id = %s", [cart]).fetchone()
    return row[0] if row else []


@app.get("/health")
def health() -> str:
    database().execute("SELECT 1")
    locks.ping()
    return "ok"
