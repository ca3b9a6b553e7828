"""Small random histories of each kind of log, by seed."""

import random
from dataclasses import replace
from typing import Any

from linearizability import UNKNOWN, Operation, Outcome
from linearizability.log.tests.histories import draw


def history(seed: int) -> list[Operation]:
    return draw(random.Random(f"agreement {seed}"), 8, simple=seed % 2 == 0)


def sparse_history(seed: int) -> list[Operation]:
    rng = random.Random(f"sparse {seed}")
    index, log, operations = 0, [], []
    laid_out = []
    for n in range(rng.randint(2, 6)):
        call = rng.randint(0, 8)
        laid_out.append((rng.uniform(call, call + 4), n, call, call + rng.randint(0, 5)))
    for at, n, call, ret in sorted(laid_out):
        ret = max(ret, int(at) + 1)
        index += rng.choice((0, 0, 1, 2))
        value: Any
        output: Any
        if rng.random() < 0.5:
            index += 1
            log.append([index, f"m{n}"])
            f, value, output = "append", f"m{n}", index
        else:
            f, value = "read", rng.choice((None, {"from": rng.randint(1, 4)}, {"from": 1, "limit": rng.randint(0, 2)}))
            window = value or {}
            output = [m for m in log if m[0] >= window.get("from", 1)][: window.get("limit", 99)]
            if rng.random() < 0.4:
                output = {"messages": output, "as_of": index}
        operations.append(Operation(n, n, call, ret, (f, value), output))
    for _ in range(rng.choice((0, 1, 1, 2))):
        place = rng.randrange(len(operations))
        operations[place] = _corrupted_sparse(rng, operations[place])
    return sorted(operations, key=lambda op: (op.call, op.index))


def _corrupted_sparse(rng: random.Random, op: Operation) -> Operation:
    kind, output = rng.randrange(4), op.output
    if kind == 0 and op.input[0] == "append" and op.index > 0:
        return replace(op, output=UNKNOWN, outcome=Outcome.UNKNOWN, ret=None)
    if kind == 1 and op.ret is not None:
        moved = rng.choice((-3, -1, 1, 3))
        return replace(op, call=op.call + moved, ret=op.ret + moved)
    if kind == 2 and op.input[0] == "append" and rng.random() < 0.3:
        return replace(op, output=None)
    if type(output) is int:
        return replace(op, output=max(1, output + rng.choice((-2, -1, 1, 2))))
    if isinstance(output, dict):
        return replace(op, output={**output, "as_of": max(0, output["as_of"] + rng.choice((-1, 1)))})
    if isinstance(output, list) and output:
        kept = list(output)
        del kept[rng.randrange(len(kept))]
        return replace(op, output=kept)
    return op


def joined_history(seed: int) -> list[Operation]:
    """Long intervals, and lists of sizes of which some saw the two logs at different instants."""
    rng = random.Random(f"product {seed}")
    logs: dict[str, list[str]] = {"x": [], "y": []}
    written: dict[str, list[float]] = {"x": [], "y": []}
    laid_out = []
    for n in range(rng.randint(4, 7)):
        call = rng.randint(0, 6)
        ret = call + rng.randint(0, 9)
        laid_out.append(
            (rng.uniform(call, ret), n, call, ret, rng.choice(("append", "append", "read", "sizes", "sizes")))
        )
    operations = []
    for at, n, call, ret, f in sorted(laid_out):
        name = rng.choice("xy")
        value: Any = ["x", "y"]
        output: Any = UNKNOWN
        if f == "append":
            logs[name].append(f"m{n}")
            written[name].append(at)
            value, output = [name, f"m{n}"], len(logs[name])
        elif f == "read":
            value, output = [name, None], list(logs[name])
        operations.append(Operation(n, n, call, ret, (f, value), output))
    instant = {n: at for at, n, *_ in laid_out}
    for place, op in enumerate(operations):
        if op.input[0] == "sizes":
            instants = {k: instant[op.index] if rng.random() < 0.5 else rng.uniform(op.call, op.ret or 0) for k in "xy"}
            output = {k: sum(at <= instants[k] for at in written[k]) for k in "xy"}
            operations[place] = replace(op, output=output)
    for _ in range(rng.choice((0, 0, 1, 2))):
        place = rng.randrange(len(operations))
        operations[place] = _corrupted_joined(rng, operations[place])
    return sorted(operations, key=lambda op: (op.call, op.index))


def _corrupted_joined(rng: random.Random, op: Operation) -> Operation:
    if op.ret is not None and rng.random() < 0.4:
        moved = rng.choice((-4, -2, 2, 4))
        return replace(op, call=op.call + moved, ret=op.ret + moved)
    if isinstance(op.output, dict):
        name = rng.choice("xy")
        return replace(op, output={**op.output, name: max(0, op.output[name] + rng.choice((-1, 1)))})
    if op.input[0] == "append" and rng.random() < 0.5:
        return replace(op, output=UNKNOWN, ret=None, outcome=Outcome.UNKNOWN)
    return op


def group_history(seed: int) -> list[Operation]:
    rng = random.Random(f"ranks {seed}")
    laid_out = []
    for n in range(rng.randint(3, 8)):
        call = rng.randint(0, 10)
        ret = call + rng.randint(0, 7)
        laid_out.append((rng.uniform(call, ret), n, call, ret))
    length, operations = 0, []
    members: set[str] = set()
    tells = rng.choice((0.0, 0.3, 1.0))
    for _, n, call, ret in sorted(laid_out):
        user = rng.choice("ab")
        f = rng.choice(("join", "join", "leave", "append", "is_member", "members", "size"))
        value: Any = [user, f"e{n}"]
        output: Any
        told = length if rng.random() < tells else None
        if f in ("join", "leave", "append"):
            if (user in members) == (f == "join"):
                output = {"refused": told}
            else:
                length += 1
                output = length
                members = members | {user} if f == "join" else members - {user} if f == "leave" else members
        elif f == "is_member":
            value, output = user, user in members
            output = output if told is None else {"holds": output, "as_of": told}
        elif f == "members":
            value, output = None, sorted(members)
            output = output if told is None else {"members": output, "as_of": told}
        else:
            value, output = None, length
        operations.append(Operation(n, n, call, ret, (f, value), output))
    for _ in range(rng.choice((0, 1, 1, 2))):
        place = rng.randrange(len(operations))
        operations[place] = _corrupted_group(rng, operations[place])
    return sorted(operations, key=lambda op: (op.call, op.index))


def _corrupted_group(rng: random.Random, op: Operation) -> Operation:
    if op.ret is None or rng.random() < 0.5:
        moved = rng.choice((-5, -3, 3, 5))
        return replace(op, call=op.call + moved, ret=None if op.ret is None else op.ret + moved)
    if rng.random() < 0.1:
        return replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    f, output = op.input[0], op.output
    if type(output) is int and f == "append":
        return replace(op, input=(f, [rng.choice("ab"), op.input[1][1]]))
    if f == "is_member":
        return replace(op, output=not output if isinstance(output, bool) else {**output, "holds": not output["holds"]})
    if f == "members":
        return replace(op, output=rng.choice([[], ["a"], ["b"], ["a", "b"]]))
    if f in ("join", "leave", "append") and isinstance(output, dict):
        return replace(op, output={"refused": rng.choice((None, 0, 1, 2))})
    return op
