"""Small run folders written by hand, record by record."""

import json
from pathlib import Path
from typing import Any

ALICE, GENERAL = "7312440118900000001", "7312440118900000002"
MS = 1_000_000


class History:
    """Collects records; ``write`` makes a run folder of them, in the order of their times and numbered anew."""

    def __init__(self) -> None:
        self.records: list[dict[str, Any]] = []

    def add(self, at_ms: float, process: int | str, type_: str, f: str, value: dict[str, Any]) -> int:
        index = len(self.records)
        time = int(at_ms * MS)
        self.records.append({"index": index, "time": time, "process": process, "type": type_, "f": f, "value": value})
        return index

    def call(
        self, from_ms: float, to_ms: float, process: int, f: str, request: dict[str, Any], reply: dict[str, Any]
    ) -> int:
        """An answered operation of a client."""
        index = self.add(from_ms, process, "invoke", f, request)
        self.add(to_ms, process, "ok", f, {"request": request, "reply": reply})
        return index

    def send(self, from_ms: float, to_ms: float, process: int, text: str, seq: int) -> int:
        request = {"actor": ALICE, "chat": GENERAL, "txn_id": f"txn-{seq}", "text": text}
        reply = {"type": "posted", "seq": seq, "message_id": str(900 + seq), "as_of": seq}
        return self.call(from_ms, to_ms, process, "send", request, reply)

    def read(self, from_ms: float, to_ms: float, process: int, texts: list[str], as_of: int) -> int:
        request = {"actor": ALICE, "chat": GENERAL, "after": 0, "limit": 100}
        items = [
            {"seq": n, "message_id": str(900 + n), "kind": "text", "author": ALICE, "txn_id": f"txn-{n}", "text": text}
            for n, text in enumerate(texts, 1)
        ]
        return self.call(from_ms, to_ms, process, "read", request, {"type": "messages", "items": items, "as_of": as_of})

    def fault(self, at_ms: float, phase: str, family: str, nodes: list[int], kind: str = "one") -> int:
        value = {"phase": phase, "kind": kind, "nodes": nodes, "description": f"{family} of {nodes}"}
        return self.add(at_ms, "nemesis", "info", family, value)

    def write(self, folder: Path, /, **verdict: Any) -> Path:
        """``core`` names records as ``add`` numbered them."""
        folder.mkdir(parents=True, exist_ok=True)
        records = sorted(self.records, key=lambda record: (record["time"], record["index"]))
        number = {record["index"]: place for place, record in enumerate(records)}
        lines = "".join(json.dumps({**record, "index": number[record["index"]]}) + "\n" for record in records)
        (folder / "history.jsonl").write_text(lines, encoding="utf-8")
        (folder / "params.json").write_text(json.dumps({"clients": 2, "seed": 7}))
        core = {"core": [number.get(index, index) for index in verdict["core"]]} if "core" in verdict else {}
        (folder / "verdict.json").write_text(json.dumps({"verdict": "valid", "seed": 7} | verdict | core))
        return folder


def everything(folder: Path, verdict: str, text: str = "hello") -> Path:
    """A run with an operation of each outcome, a fault that never ends, a leader, and a read that misses a message.

    ``text`` appears in every field that a client, a node or the harness controls."""
    history = History()
    created = {"type": "chat_created", "chat_id": GENERAL, "as_of": 1}
    history.call(1, 2, 0, "create_user", {"username": text, "txn_id": text}, {"type": "user_created", "user_id": ALICE})
    history.call(3, 4, 0, "create_chat", {"actor": ALICE, "name": text, "txn_id": text}, created)
    history.add(4, "cluster", "info", "leader", {"node": text, "term": 1})
    history.add(4, "nemesis", "info", text, {"phase": "start", "kind": text, "nodes": [text], "description": text})
    sent = history.send(5, 6, 0, text, 2)
    history.send(7, 8, 1, "more", 3)
    stale = history.read(9, 10, 1, [text], 1)
    rejected = {"type": "rejected", "reason": text, "as_of": 3}
    history.call(11, 12, 0, "list_members", {"actor": "1", "chat": GENERAL}, rejected)
    for at, process, ending in ((13, 0, "fail"), (15, 1, "info")):
        history.add(at, process, "invoke", text, {text: text})
        history.add(at + 1, process, ending, text, {"error": text, "detail": text})
    history.add(17, 3, "invoke", "join", {"actor": ALICE, "chat": GENERAL, "txn_id": "t"})
    words = {"reason": text, "replay": text, "bug": text, "class": text, "liveness": f"x{text}\n{text}"}
    words |= {"run_dir": f"runs/{text.replace('/', '')}"}
    history.write(folder, verdict=verdict, core=[sent, stale], problems=[f"y{text}"], **words)
    (folder / "params.json").write_text(json.dumps({text: text, "clients": 2}))
    return folder
