"""Writes the same records in each layout that the formats read."""

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

Records = Sequence[dict[str, Any]]

KEYWORD_VALUED = ("process", "type", "f")


def edn_value(value: Any) -> str:
    if isinstance(value, list):
        return f"[{' '.join(map(edn_value, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f":{key} {edn_value(each)}" for key, each in value.items()) + "}"
    return "nil" if value is None else json.dumps(value)


def _field(record: dict[str, Any], key: str) -> str:
    value = record.get(key)
    return f":{value}" if key in KEYWORD_VALUED and isinstance(value, str) else edn_value(value)


def json_lines(records: Records) -> str:
    return "".join(json.dumps(record) + "\n" for record in records)


def edn(records: Records, tag: str = "") -> str:
    return "".join(tag + "{" + ", ".join(f":{key} {_field(r, key)}" for key in r) + "}\n" for r in records)


def jepsen_log(records: Records, prefix: str = "") -> str:
    """It has no place for an index or a time."""
    keys = (*KEYWORD_VALUED, "value")
    return "".join(
        prefix + "\t".join(_field(r, key) for key in (*keys, *(["error"] if "error" in r else []))) + "\n"
        for r in records
    )


LAYOUTS: dict[str, Callable[[Records], str]] = {
    "json lines": json_lines,
    "json array": lambda records: json.dumps(records) + "\n",
    "indented json": lambda records: json.dumps(records, indent=2) + "\n",
    "edn": edn,
    "edn vector": lambda records: f"[{edn(records, '#jepsen.history.Op')}]\n",
    "history.txt": jepsen_log,
    "jepsen.log": partial(jepsen_log, prefix="2026-02-11 10:01:02,003{GMT}\tINFO\t[jepsen worker 1] jepsen.print: "),
}
LOGS = ("history.txt", "jepsen.log")
