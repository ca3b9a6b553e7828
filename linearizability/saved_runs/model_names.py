"""The names under which a Telegraft run stores its model. Unlike the path of a module, such a name never changes."""

from __future__ import annotations

from linearizability.models import BUILT_IN, OTHER_GUARANTEES

LOAD_MODEL = "load-calls"
"""The model of a run with ``load``. It accepts every history, so only the harness may use it."""


def stable_name(model: str) -> str:
    """Return the name of one of our models that is given as ``MODULE:CLASS``. Any other model stays as it is.

    Only the class counts, because the module may have moved since a run has stored it.
    """
    module, _, kind = model.rpartition(":")
    if module.removeprefix("telegraft.").startswith("harness.") and kind == "LoadCalls":
        return LOAD_MODEL

    if module.partition(".")[0] == "linearizability" and not module.endswith(".py"):
        for name, reference in (BUILT_IN.data | OTHER_GUARANTEES.data).items():
            if str(reference).endswith(f":{kind}"):
                return name
    return model
