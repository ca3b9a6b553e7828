#!/usr/bin/env python
"""A program that takes etcd's options and answers as its JSON gateway does; it stores nothing. The second of three
leads."""

import json
import signal
import sys
import threading

from harness.bench.tests.small_server import answer, served

METRICS = b"""etcd_disk_wal_fsync_duration_seconds_count 4
etcd_server_proposals_committed_total 8
process_cpu_seconds_total 2.5
"""


def main(arguments):
    given = dict(argument.removeprefix("--").split("=", 1) for argument in arguments)
    if given["initial-cluster"].count("http://127.0.0.1:") != 3:
        sys.exit("three members expected")

    def answer_to(request):
        path = request.split(b" ")[1]
        if path == b"/metrics":
            return answer(body=METRICS)
        body = json.loads(request.partition(b"\r\n\r\n")[2])
        if path == b"/v3/maintenance/status":
            return answer(body=json.dumps({"header": {"member_id": given["name"]}, "leader": "n2"}).encode())
        if path == b"/v3/kv/put" and body.keys() == {"key", "value"}:
            return answer(body=b'{"header":{}}')
        if path == b"/v3/kv/range" and body.keys() == {"key", "range_end", "limit"}:
            return answer(body=b'{"header":{},"kvs":[]}')
        return answer(404)

    port = int(given["listen-client-urls"].rpartition(":")[2])
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda number, frame: ended.set())
    with served(answer_to, port):
        while not ended.wait(0.05):
            pass


if __name__ == "__main__":
    main(sys.argv[1:])
