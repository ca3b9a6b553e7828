"""Lists the system calls that a traced node cannot make. Some programs do without them, and others die."""

from collections.abc import Iterable

from telegraft.harness.cluster.tracer.system_calls.ptrace import ATTACH, SEIZE, TRACEME, Call

NOT_IMPLEMENTED = ("io_setup", "io_uring_setup")
"""Syncs through kernel AIO or a ring cannot be seen. So these calls fail as on a kernel that lacks them."""

FEATURES = {"io_setup": "kernel AIO", "io_uring_setup": "io_uring", "ptrace": "debugging"}


def is_refused(call: Call) -> bool:
    if call.name == "ptrace":  # the kernel refuses a second tracer
        return call.arguments[0] in (TRACEME, ATTACH, SEIZE)
    return call.name in NOT_IMPLEMENTED


def describe_refusal(calls: Iterable[str]) -> str:
    return f"the harness had refused {' and '.join(f'{call} ({FEATURES[call]})' for call in sorted(calls))}"


ADVICE = (
    "Power loss, crash images and disk faults do not allow that. If the program cannot do without it, turn it off in "
    "the program's settings, or use other faults"
)
