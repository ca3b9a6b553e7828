"""The job queue of orders.py: a Redis stream, which the workers read as one consumer group."""

import os

from common import selected_bug
from redis import Redis

BUG = selected_bug("no-outbox", "early-ack", "no-flush")

STREAM = "jobs"
GROUP = "workers"

queue = Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2, decode_responses=True, protocol=2)
