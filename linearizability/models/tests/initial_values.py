"""An example of an initial value for each built-in model."""

INITIAL_VALUES = {  # the value, and replies that only an object with it can give
    "register": (0, [(("read", None), 0)]),
    "cas-register": ("a", [(("cas", ["a", None]), True), (("read", None), None)]),
    "kv": ({"x": "a"}, [(("append", ("x", "b")), None), (("get", "x"), "ab"), (("get", "y"), "")]),
    "kv-whole": ({"x": "a"}, [(("get", "x"), "a")]),
    "set": ([1, 2], [(("read", None), [2, 1])]),
    "counter": (-3, [(("add", 1), None), (("read", None), -2)]),
    "queue": ([1, 2], [(("dequeue", None), 1), (("dequeue", None), 2), (("dequeue", None), None)]),
    "stack": ([1, 2], [(("pop", None), 2), (("pop", None), 1), (("pop", None), None)]),
    "priority-queue": ([2, 1], [(("dequeue", None), 1), (("dequeue", None), 2), (("dequeue", None), None)]),
    "unordered-queue": ([1, 2], [(("dequeue", None), 2), (("peek", None), 1)]),
    "bounded-queue": (
        {"capacity": 2, "values": [1]},
        [(("enqueue", 2), None), (("enqueue", 3), False), (("dequeue", None), 1)],
    ),
    "fenced-lock": (7, [(("acquire", None), False), (("release", 7), True), (("acquire", None), 8)]),
    "lease": (7, [(("renew", 7), True), (("acquire", None), 8), (("renew", 7), False)]),
    "bank": (
        {"x": 5},
        [(("transfer", {"from": "x", "to": "y", "amount": 3}), None), (("read", None), {"x": 2, "y": 3})],
    ),
    "multi-register": ({"x": 1}, [(("txn", [["r", "x", None]]), [["r", "x", 1]])]),
    "map": ({"x": [1]}, [(("get", "x"), [1]), (("delete", "x"), True)]),
    "mutex": (True, [(("acquire", None), False), (("release", None), None)]),
    "log": (["a", "b"], [(("append", "c"), 3), (("read", 2), ["b", "c"])]),
    "logs": ({"x": ["a"]}, [(("append", ["x", "c"]), 2), (("size", ["y", None]), 0)]),
    "joined-logs": ({"x": ["a"]}, [(("sizes", ["x", "y"]), {"x": 1, "y": 0})]),
    "sparse-log": ([[4, "a"]], [(("read", None), [[4, "a"]])]),
    "group-log": ([["join", "ann", "1"]], [(("members", None), ["ann"]), (("append", ["ann", "2"]), 2)]),
}
