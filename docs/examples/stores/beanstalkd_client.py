"""Uses each key as a tube of beanstalkd, with a new connection for each request."""

import json
import os
import socket
import sys

ADDRESS = (os.environ["HOST"], int(os.environ["PORT"]))


def execute(f: str, key: object = None, value: object = None, **_: object) -> int | bool | None:
    with socket.create_connection(ADDRESS, timeout=5) as connection, connection.makefile() as replies:

        def send(command: str, *expected: str) -> list[str]:
            connection.sendall(command.encode() + b"\r\n")
            reply = replies.readline().split()
            if not reply or reply[0] not in expected:
                raise ConnectionError(" ".join(reply) or "no reply")
            return reply

        if f == "healthy":
            return bool(send("list-tube-used", "USING"))
        if f == "enqueue":
            send(f"use {key}", "USING")
            send(f"put 0 0 60 {len(str(value))}\r\n{value}", "INSERTED")
            return None

        send(f"watch {key}", "WATCHING")
        status, *job = send("reserve-with-timeout 0", "RESERVED", "TIMED_OUT")
        if status == "TIMED_OUT":
            return None
        body = replies.readline()
        send(f"delete {job[0]}", "DELETED")
        return int(body)


for request in map(json.loads, sys.stdin):
    try:
        outcome = {"type": "ok", "value": execute(**request)}
    except (OSError, ValueError) as error:
        outcome = {"type": "info", "error": str(error)}
    print(json.dumps(outcome), flush=True)
