"""Replicated counters, without the package telegraft: telegraft cluster up --state-machine counter.py"""

import json
import sys


def send(line: object) -> None:
    print(json.dumps(line), flush=True)


def count(name: str) -> int:
    send({"get": name})
    value: int = json.loads(sys.stdin.buffer.readline()).get("value", 0)
    return value


send({"ready": 1})
for line in sys.stdin.buffer:
    match json.loads(line):
        case {"apply": {"add": int(more), "to": str(name)}} if abs(more) < 2**32:
            total = count(name) + more
            send({"put": name, "value": total})
            send({"reply": total})
        case {"query": str(name)}:
            send({"reply": count(name)})
        case _:
            send({"error": "send a command with add, below 2^32, and to; or a name as a query"})
