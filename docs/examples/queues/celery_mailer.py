"""The site and the job of celery.toml. A set in Redis stands for the sent mails, so a job may safely run twice."""

import os

from celery import Celery
from flask import Flask, request
from redis import Redis, RedisError

LEASE_S = 10

store = Redis.from_url(os.environ["REDIS_URL"])
site = Flask(__name__)

jobs = Celery("mailer", broker=os.environ["REDIS_URL"])
jobs.conf.update(
    # The job of a worker that dies must be delivered again.
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    # By default that takes an hour, and a dead worker can hold the lock on redelivery for five minutes.
    broker_transport_options={"visibility_timeout": LEASE_S, "unacked_mutex_expire": LEASE_S},
    # A worker never gives up on the broker.
    broker_connection_retry_on_startup=True,
    broker_connection_max_retries=None,
)


def send(newsletter: str, reader: int) -> None:
    store.sadd(f"sent:{newsletter}", reader)


send_job = jobs.task(send, autoretry_for=[RedisError], max_retries=None, default_retry_delay=1)


@site.post("/newsletters/<newsletter>")
def request_mail(newsletter: str) -> dict[str, str]:
    job = send_job.delay(newsletter, request.get_json(force=True)["reader"])
    return {"job": job.id}


@site.get("/newsletters/<newsletter>")
def list_mails(newsletter: str) -> dict[str, list[int]]:
    return {"sent": sorted(map(int, store.smembers(f"sent:{newsletter}")))}
