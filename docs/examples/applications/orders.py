"""Accepts orders, each of which must eventually be shipped.

An order commits together with a row in the outbox. orders_relay.py moves that row to the job queue, and
orders_worker.py records the shipment.

BUG=no-outbox  commits the order, and then sends the job itself
"""

from common import database
from flask import Flask, Response, request
from orders_queue import BUG, STREAM, queue
from redis import RedisError

app = Flask(__name__)


@app.post("/shops/<shop>/orders")
def place_order(shop: str) -> Response:
    order = request.json["order"]

    if BUG == "no-outbox":
        database().execute("INSERT INTO orders VALUES (%s, %s)", [shop, order])
        try:
            queue.xadd(STREAM, {"shop": shop, "order": order})
        except RedisError as error:
            # The order exists, so an error response would make the customer order twice.
            app.logger.warning("Cannot queue order %s: %s", order, error)
    else:
        both = "WITH placed AS (INSERT INTO orders VALUES (%s, %s) RETURNING *) INSERT INTO outbox SELECT * FROM placed"
        database().execute(both, [shop, order])
    return Response(status=202)


@app.get("/shops/<shop>/shipments")
def list_shipments(shop: str) -> list[int]:
    rows = database().execute("SELECT id FROM shipments WHERE shop = %s", [shop]).fetchall()
    return [order for (order,) in rows]
