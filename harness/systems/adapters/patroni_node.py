"""Starts Patroni once its etcd member knows the cluster's version: ``patroni_node.py HOST:PORT COMMAND...``.

A new etcd cluster briefly serves requests with the version "not_decided", on which Patroni crashes. The wait needs no
limit of its own, because the harness stops a cluster that does not become healthy.

This is a standalone script, which imports only the standard library.
"""

import json
import os
import sys
import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException

POLL_S = 0.1
TIMEOUT_S = 2.0


def _knows_version(address: str) -> bool:
    try:
        with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/version")
            version: str = json.load(connection.getresponse())["etcdcluster"]
    except OSError, HTTPException, ValueError, KeyError:
        return False
    return version[:1].isdigit()


def main(address: str, *command: str) -> None:
    print(f"waiting for etcd at {address}", flush=True)
    while not _knows_version(address):
        time.sleep(POLL_S)
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
