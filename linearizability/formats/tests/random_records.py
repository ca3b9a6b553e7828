"""Generates files of keyed registers in the styles of different recorders, with and without a mistake."""

import json

ODD_VALUES = [None, True, -1, 0, 1.0, 10**20, "", "ok", "invoke", "read", "kill", "nemesis", [], [1, 1], [True, 1]]
ODD_VALUES += [[0, 1, 2], ["x", [1, 2]], {"request": 1, "reply": 2}, [0, {"request": None, "reply": 2}]]
FIELDS = ["index", "time", "process", "type", "f", "value", "value", "key", "node", "error", "final?", "utc", 'a"b']


def random_text(rng, *, key_field):
    records = list(_records(rng, key_field))
    numbers = [name for name in ("index", "time") if rng.random() < 0.7]
    others = [name for name in ("node", "result", "utc") if rng.random() < 0.25]
    for number, record in enumerate(records):
        record |= dict.fromkeys(numbers, 2 * number)
        record |= {name: rng.choice(["n1", 0, None]) for name in others if rng.random() < 0.8}

    for _ in range(rng.choice([0, 1, 1, 2])):
        position = rng.randrange(len(records))
        name = rng.choice(FIELDS)
        if rng.random() < 0.2:
            records[position].pop(name, None)
        elif rng.random() < 0.4:
            records[position][name] = records[position - 1].get(name)
        elif rng.random() < 0.05:
            records[position] |= {"process": "cluster", "type": "info", "f": "end-of-run"}
        else:
            records[position][name] = rng.choice(ODD_VALUES)

    lines = list(map(json.dumps, records))
    return "[\n" + ",\n".join(lines) + "\n]\n" if rng.random() < 0.2 else "\n".join(lines) + "\n"


def _records(rng, key_field):
    def values(key, value):
        return {"key": key, "value": value} if key_field else {"value": [key, value]}

    names = rng.choice([["write"], ["read", "write"], *[["read", "write", "cas"]] * 3])
    state = {}
    calls = {}
    for _ in range(60):
        process = rng.randrange(3)
        if rng.random() < 0.05:
            yield {"process": "nemesis", "type": "info", "f": "kill", "value": "n1"}
        if process not in calls:
            f = rng.choice(names)
            key = rng.choice([0, 1, "x"])
            value = {"read": None, "write": rng.randrange(3), "cas": [rng.randrange(3), rng.randrange(3)]}[f]
            calls[process] = (f, key, value)
            yield {"process": process, "type": "invoke", "f": f, **values(key, value)}
            continue

        f, key, value = calls.pop(process)
        if rng.random() < 0.1 or (f == "cas" and state.get(key) != value[0]):
            echo = rng.choice([{}, {"value": "timeout"}, values(key, value)])
            yield {"process": process, "type": rng.choice(["fail", "info"]), "f": f, "error": "lost", **echo}
            continue
        if f == "read":
            value = state.get(key)
        elif rng.random() < 0.9:  # otherwise the update is lost
            state[key] = value if f == "write" else value[1]
        yield {"process": process, "type": "ok", "f": f, **values(key, value)}
