"""A store for every built-in workload with keys, which speaks the protocol of a client program.

As a script, it serves at port 8000. Its arguments are those of ``Store``.
"""

import json
import sys
from copy import deepcopy
from itertools import count
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Lock

FLAWS = {
    # name: the type of the answer, whether the operation sees the data, and whether it takes effect
    "none": ("ok", True, True),
    "refuses": ("fail", True, False),
    "times-out-before": ("info", True, False),
    "times-out-after": ("info", True, True),
    "denies": ("fail", True, True),
    "forgets": ("ok", True, False),
    "hides": ("ok", False, False),
}


class Store:
    """Every second call of the operation ``flawed`` has the flaw."""

    def __init__(self, model, flaw="none", flawed=""):
        self._model = model
        self._flaw = flaw
        self._flawed = flawed
        self._calls = count(1)
        self._data = {}

    def answer(self, line):
        request = json.loads(line)
        has_flaw = request["f"] == self._flawed and next(self._calls) % 2 == 0
        kind, sees_data, takes_effect = FLAWS[self._flaw if has_flaw else "none"]

        data = self._data if takes_effect else deepcopy(self._data)
        value = self._execute(data if sees_data else {}, **request)
        return json.dumps({"type": kind, "value": value}).encode() + b"\n"

    def _execute(self, data, f, key, value):
        match f:
            case "healthy":
                return True
            case "read" | "get":
                return data.get(key)
            case "write" | "put":
                data[key] = value
            case "cas":
                is_equal = data.get(key, "") == value[0]
                if is_equal:
                    data[key] = value[1]
                return is_equal
            case "add" if self._model.endswith("counter"):
                data[key] = data.get(key, 0) + value
            case "add" | "enqueue":
                data.setdefault(key, []).append(value)
            case "dequeue":
                return data[key].pop(0) if data.get(key) else None
            case "txn":
                return [self._step(data, *step) for step in value]
        return None

    def _step(self, data, f, key, value):
        if f == "r":
            return [f, key, data.get(key, [])]
        data[key] = [*data.get(key, []), value]
        return [f, key, value]


class Handler(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            with lock:
                self.wfile.write(store.answer(line))


if __name__ == "__main__":
    store = Store(*sys.argv[1:])
    lock = Lock()
    ThreadingTCPServer.request_queue_size = 128
    ThreadingTCPServer.allow_reuse_address = True  # after a kill, the old connections still occupy the port
    ThreadingTCPServer(("0.0.0.0", 8000), Handler).serve_forever()
