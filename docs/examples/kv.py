"""A replicated key-value store: telegraft cluster up --data-dir kv --state-machine docs/examples/kv.py"""

from telegraft.state_machine import Refused, State, run


def apply(state: State, command: object) -> object:
    """Apply a command. All of its effects happen, or none if it is refused."""
    match command:
        case {"put": str(key), "value": value}:
            state[key] = value
            return True
        case {"compare": str(key), "with": expected, "set": value}:
            if state.get(key) != expected:
                return False
            state[key] = value
            return True
        case {"delete": str(key)}:
            if key not in state:
                raise Refused(f"there is no {key!r}")
            del state[key]
            return True
    raise Refused("send put and value; or compare, with and set; or delete")


def query(state: State, request: object) -> object:
    """Answer a read-only query."""
    match request:
        case {"get": str(key)}:
            return state.get(key)
        case {"list": str(prefix)}:
            return dict(state.items(prefix))
    raise Refused("send get or list")


run(apply, query)
