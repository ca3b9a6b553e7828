"""Moves jobs from the outbox to the queue. After a failure, it may send a job again."""

import logging
import time

import psycopg
from common import database
from orders_queue import STREAM, queue
from redis import RedisError

POLL_S = 0.05


def relay() -> None:
    connection = database()

    # The deletion commits only after the queue has stored the jobs.
    with connection.transaction(), queue.pipeline() as jobs:
        for shop, order in connection.execute("DELETE FROM outbox RETURNING shop, id"):
            jobs.xadd(STREAM, {"shop": shop, "order": order})
        jobs.execute()


while True:
    try:
        relay()
    except (psycopg.OperationalError, RedisError) as error:
        logging.warning("Cannot relay: %s", error)
    time.sleep(POLL_S)
