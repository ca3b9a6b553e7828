"""The public Python API of Telegraft.

    from telegraft import SyncClient

    with SyncClient(["http://127.0.0.1:8101"]) as client:
        ann = client.log_in("ann", "correct horse battery")
        print(ann.chats())

``Client`` is the same for programs on trio. ``telegraft.state_machine`` is for services that a cluster replicates, and
``telegraft.embedded`` runs a node inside your own program. Neither loads the client, which takes half a second.
``assert_valid_under_faults`` runs the fault-injection harness on any system from a test.
"""

TYPE_CHECKING = False  # importing typing would slow down every start of the interpreter, see compat.py
if TYPE_CHECKING:
    from typing import Any

    from harness.campaign.testing import assert_valid_under_faults
    from impl.client.client import Client, SyncClient
    from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected

__all__ = [
    "Client",
    "NotDone",
    "OutcomeUnknown",
    "RequestInvalid",
    "RequestRejected",
    "SyncClient",
    "assert_valid_under_faults",
]

_MODULES = {
    "Client": "impl.client.client",
    "SyncClient": "impl.client.client",
    "assert_valid_under_faults": "harness.campaign.testing",
}


def __getattr__(name: str) -> "Any":
    from importlib import import_module

    if name not in __all__:
        raise AttributeError(f"module 'telegraft' has no attribute {name!r}")
    return getattr(import_module(_MODULES.get(name, "impl.client.errors")), name)
