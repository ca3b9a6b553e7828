"""One embedded node, which any release can run: NODE_ID MAP_TYPE PORT... It answers each JSON line of its input."""

import builtins
import json
import logging
import sys

import structlog
import trio

from telegraft.embedded import ResultError, open_node

TIMEOUT_S = 60


class Stock:
    """Its snapshot changes the order of the items."""

    def __init__(self, map_type):
        self.map_type = map_type
        self.counts = map_type()

    def apply(self, item):
        self.counts = self.map_type({**self.counts, item: self.counts.get(item, 0) + 1})
        return self.map_type(item=item, count=self.counts[item])

    def query(self, _):
        return self.counts

    def snapshot(self):
        return json.dumps(dict(self.counts), sort_keys=True).encode()

    def restore(self, snapshot):
        self.counts = self.map_type(json.loads(snapshot))

    def state_digest(self):
        return self.counts


async def answer(node, request):
    match request:
        case ["execute", item, request_id]:
            try:
                return (await node.execute(item, request_id=request_id, timeout_s=TIMEOUT_S))["count"]
            except ResultError:
                return "ResultError"
        case ["backup", file]:
            return (await node.backup(file, timeout_s=TIMEOUT_S)).is_confirmed
        case ["state"]:
            counts = await node.query(timeout_s=TIMEOUT_S)
            return counts, list(node.status().alarms), len(node.status().safety_copies)


async def serve(node_id, map_type, *ports):
    peers = {number: f"127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    machine = Stock(getattr(builtins, map_type))
    options = {"peers": peers, "data_dir": node_id, "bootstrap": True, "keep_responses": 4}
    async with open_node(machine, node_id=int(node_id), **options) as node:
        while line := await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True):
            print(json.dumps(await answer(node, json.loads(line))), flush=True)


if __name__ == "__main__":
    structlog.configure(
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )
    trio.run(serve, *sys.argv[1:])
