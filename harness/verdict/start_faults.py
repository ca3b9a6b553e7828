"""Puts the faults during a start into words: the kills of ``crash-images``, and the errors of ``start-errors``."""

from linearizability.shared_output.formatting import plural
from telegraft.harness.verdict.result_keys import StartFaults

METHOD = (
    "After the workload, Telegraft killed the node, and started it on copies of its files. In each start, one file "
    "call of its recovery failed. If the node served, Telegraft read everything and wrote once more. It then started "
    "the node without a fault, did the same, and checked the replies of both starts."
)

ERROR_STATE = (
    "One file call fails, without any crash or power loss. The image has the files that this start has left. Its "
    "script starts the node on them without the error."
)

KILL_STATE = "The node is killed, and killed again while it recovers. No write is discarded."

RARE = "This error is rare: on a local disk, the call fails only if the file's inode is not cached, as after a boot"


def share(faults: StartFaults) -> str:
    return f"{faults.injected:,} of {plural(faults.kinds, 'kind')}"


def errors(faults: StartFaults) -> str:
    if not faults.kinds:
        return "starts without any error"
    text = f"an error in {share(faults)} of file calls of a start"
    return (
        f"{text} ({plural(faults.calls, 'call')}, with the first and the last of each kind)" if faults.calls else text
    )


def kills(faults: StartFaults) -> str:
    return f"a kill before {share(faults)} of changes that a start makes"


def progress(checked: int, faults: int, findings: int) -> str:
    if not faults:
        return "listing the file calls of a start"
    return f"checked {checked:,} of {plural(faults, 'kind')} of calls in a start; {plural(findings, 'finding')}"
