"""The process of one exploration, which is named on the command line. The result goes to standard output as JSON.

Theory of operation
-------------------
A planted bug replaces functions in this process, and CrossHair changes much of the standard library; so each
exploration has its own process. The operating system limits the processor time as well, which ends a solver that never
returns.

    python -m model_checks.contracts.worker MODULE CONTRACT BUDGET_S [BUG]
"""

from __future__ import annotations

import json
import sys
import time
from importlib import import_module

from impl.runtime.shutdown import end_with_parent
from model_checks.contracts.contract import contracts_of

SLACK_S = 15
"""Processor seconds beyond the budget: to import everything, to end the path that is under way, to try the numbers."""


def main(module: str, name: str, budget_s: str, bug: str = "") -> None:
    end_with_parent()
    import_module(module)
    contract = next(one for one in contracts_of(module) if one.name == name)
    if sys.platform != "win32":  # there only the caller's time limit applies
        import resource

        limit_s = int(float(budget_s)) + SLACK_S
        resource.setrlimit(resource.RLIMIT_CPU, (limit_s, limit_s))

    from model_checks.contracts.analysis import explore

    exploration = explore(contract, float(budget_s), bug)
    print(json.dumps(exploration._asdict() | {"seconds": time.process_time()}))


if __name__ == "__main__":
    main(*sys.argv[1:])
