"""etcd 3.4.23 panics at every later start after a `stat` of its database has failed during one start.

The script runs a single member, which has taken a snapshot before. No cluster or newer release was tried. The same
error from the `open` of that file does no lasting harm. Others have reported the same panic after a power loss:
https://github.com/etcd-io/etcd/issues/12492
"""

import time
from base64 import b64encode
from contextlib import AbstractContextManager

from crash import Crash, http, main, server

PORT = 24242
URL = f"http://127.0.0.1:{PORT}"
COMMAND = f"""etcd --data-dir data --snapshot-count 20 --listen-peer-urls http://127.0.0.1:{PORT + 1}
    --listen-client-urls {URL} --advertise-client-urls {URL}"""


def count_keys() -> str:
    everything = {"key": "AA==", "range_end": "AA=="}
    return f"{http(PORT, '/v3/kv/range', everything).get('count', 0)} of 60 keys"


def etcd() -> AbstractContextManager[None]:
    return server(COMMAND, PORT, count_keys)


def prepare() -> None:
    with etcd():
        for number in range(60):
            http(PORT, "/v3/kv/put", {"key": b64encode(b"%d" % number).decode()})
        time.sleep(1)  # the last snapshot is saved in the background


def write() -> None:
    with etcd():
        pass


def read() -> str:
    with etcd():
        return count_keys()


main(prepare, write, read, stat=Crash("newfstatat:when=1", "data/member/snap/db", error="EIO"))
