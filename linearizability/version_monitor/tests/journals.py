"""A model with every kind of step that versions allow, its random histories, and hooks that are wrong for it."""

from dataclasses import replace

from linearizability import UNKNOWN, Model, Operation, Outcome

REQUESTS = ("read", "read", "peek", "append", "send", "put", "swap", "batch", "jump")


class Journal(Model):
    """The state is a version and a digest. A reply is a version, or None, and a result."""

    def __init__(self, digests=3):
        self.digests = digests

    def init(self):
        return -1, 0

    def outcomes(self, state, f, value):
        version, digest = state
        mixed = (digest * 31 + value) % self.digests
        changed = (version + 1, mixed), (version + 1, True)
        match f:
            case "read":
                return [(state, state)]
            case "peek":
                return [(state, (None, digest))]
            case "append":
                return [changed]
            case "send":
                return [((version + 1, mixed), (None, True))]
            case "put":  # the same reply may or may not come with a change
                after = version + (digest != value)
                return [((after, value), (after, True))]
            case "swap":
                return [changed if digest % 2 == value % 2 else (state, (version, False))]
            case "batch":
                return [(after, (None, False)) for after in (state, (version + 1, mixed), (version + 2, value))]
            case "jump":
                return [((version + 3, after), (version + 3, True)) for after in (mixed, digest)]

            # These break the promise.
            case "truncate":
                after = max(version - 2, -1)
                return [((after, digest), (after, True))]
            case "delete":
                return [(self.init(), (None, True))]
            case "overwrite":
                return [((version, value), (version, True))]

    def step(self, state, input, output):
        return [after for after, reply in self.outcomes(state, *input) if output is UNKNOWN or tuple(output) == reply]

    def reply_version(self, input, output):
        return output[0]

    def state_version(self, state):
        return state[0]


def with_hooks(**hooks):
    return type("Wrong", (Journal,), {name: staticmethod(hook) for name, hook in hooks.items()})


def _wrong_for(f, version):
    return with_hooks(reply_version=lambda input, output: version(output) if input[0] == f else output[0])


WRONG = {
    "one too high": (_wrong_for("read", lambda output: output[0] + 1), ()),
    "one too low": (_wrong_for("read", lambda output: output[0] - 1), ()),
    "before the call": (_wrong_for("append", lambda output: output[0] - 1), ()),
    "refusal": (_wrong_for("swap", lambda output: output[0] + (not output[1])), ()),
    "constant reply": (_wrong_for("peek", lambda output: 0), ()),
    "field of the reply": (_wrong_for("read", lambda output: output[1]), ()),
    "raising reply": (_wrong_for("read", lambda output: output[2]), ()),
    "text": (_wrong_for("read", lambda output: str(output[0])), ()),
    "constant state": (with_hooks(state_version=lambda state: 0), ()),
    "field of the state": (with_hooks(state_version=lambda state: state[1]), ()),
    "shifted state": (with_hooks(state_version=lambda state: state[0] + 1), ()),
    "raising state": (with_hooks(state_version=lambda state: state.version), ()),
    "no return": (with_hooks(state_version=lambda state: None), ()),
    "truncate": (Journal, ("truncate",)),
    "delete": (Journal, ("delete",)),
    "overwrite": (Journal, ("overwrite",)),
}
"""Each mistake's model, and the further requests that make it one."""


def correct_history(model, rng, calls, requests=REQUESTS, lost=0.3):
    """Return a history with tied instants, and with uncertain calls that may have a return or a known reply."""
    state = model.init()
    operations = []
    for instant in range(calls):
        request = rng.choice(requests), rng.randrange(model.digests)
        after, reply = rng.choice(model.outcomes(state, *request))
        call = instant - rng.choice((0, 0, 1, 3))
        op = Operation(instant, instant, call, instant + rng.choice((0, 0, 1, 3)), request, reply)
        if rng.random() < lost:
            unknown = replace(op, outcome=Outcome.UNKNOWN, output=rng.choice((UNKNOWN, UNKNOWN, reply)))
            op = rng.choice((unknown, replace(op, output=UNKNOWN), *[replace(unknown, ret=None)] * 3))
        if op.outcome is Outcome.OK or rng.random() < 0.6:
            state = after
        operations.append(op)
    return sorted(operations, key=lambda op: op.call)


def with_changed_reply(operations, rng):
    op = rng.choice(operations)
    if op.output is UNKNOWN:
        return operations
    version, result = op.output
    if version is not None and rng.random() < 0.5:
        version += rng.choice((-2, -1, 1))
    else:
        result = not result if type(result) is bool else (result + 1) % 3
    return [replace(op, output=(version, result)) if other is op else other for other in operations]
