"""``telegraft cluster compare``: has the members compare their states, and reports the result of each."""

import json

from telegraft.impl.client.operator import Json, NodeApi, OperatorError

EXIT_CODES = {"equal": 0, "different": 1, "unknown": 3}

MEANINGS = {
    "confirmed": "a majority has the same state",
    "diverged": "a majority has another state; the node rebuilds its own",
    "disputed": "no majority agrees, so nothing is replaced; see `telegraft cluster health`",
    "alone": "the state is readable, but there is no other to compare it with",
    "unconfirmed": "it did not take part, or too few others did",
}


async def request(api: NodeApi, timeout_s: float) -> Json:
    """Return the ``StatesCompared`` schema of the API plus a ``detail``, also if the request fails."""
    try:
        await api.status()  # a node that hangs must not take the whole time
        result = await api.request("POST", "/v1/cluster/comparisons", None, timeout_s=timeout_s)
    except OperatorError as error:
        return {"verdict": "unknown", "index": None, "members": {}, "detail": str(error)}
    confirmed = list(result["members"].values()).count("confirmed")
    return result | {"detail": f"{confirmed} of {len(result['members'])} states confirmed at entry {result['index']}"}


def report(result: Json, *, as_json: bool) -> str:
    if as_json:
        return json.dumps(result)
    lines = [f"{node_id:>5}  {found:<11}  {MEANINGS.get(found, '')}" for node_id, found in result["members"].items()]
    return "\n".join([*lines, f"{result['verdict']}: {result['detail']}"])
