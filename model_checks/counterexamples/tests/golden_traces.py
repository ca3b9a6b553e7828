"""The counterexamples that the tests of texts, pages and path files share."""

from collections.abc import Callable

from telegraft.model_checks.counterexamples.annotated_trace import Trace, build_trace
from telegraft.model_checks.counterexamples.tests import lock, paths
from telegraft.model_checks.counterexamples.tests.lock import Ask, Constants
from telegraft.model_checks.explorer.result import Path


def staying() -> Path:
    lost = paths.walk(paths.LOSSY, Ask(2, 1), lock.Drop(paths.REQUEST))
    return Path(lost.states, (*lost.actions, None), 2)


TRACES: dict[str, tuple[Constants, Callable[[], Path], tuple[str, ...]]] = {
    "two_holders": (
        paths.BUGGY,
        paths.two_holders,
        (
            "Violated: MutualExclusion (Dijkstra 1965), at step 5.",
            "servers[2].role: Role.WAITING -> Role.HOLDING",
            "sends     server 1 -> server 2: Token(uses=0)",
            "receives  server 2 -> server 1: Request",
        ),
    ),
    "never_served": (
        paths.LOSSY,
        paths.never_served,
        ("It is required since step 1, and never happens.", "... and from there back to step 1, forever."),
    ),
    "doubled": (paths.LOSSY, paths.doubled, ("doubled   server 2 -> server 1: Request",)),
    "overwritten": (paths.FORGETFUL, paths.overwritten, ("servers[1].log[1].use: 1 -> 2", "violates LogOnlyGrows")),
    "staying": (paths.LOSSY, staying, ("... and it stutters here forever",)),
}


def golden_trace(name: str) -> Trace:
    constants, path, _ = TRACES[name]
    return build_trace(lock, constants, path(), "lock")
