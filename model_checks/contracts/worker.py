"""Worker process that explores one contract and prints the result as JSON.

Each exploration needs its own process because injected bugs and CrossHair both patch modules. An operating-system CPU
limit stops a solver that never returns.

    python -m model_checks.contracts.worker MODULE CONTRACT BUDGET_S [BUG]
"""

from __future__ import annotations

import json
import sys
import time

from impl.runtime.shutdown import end_with_parent
from model_checks.contracts.contract import contracts_of

SLACK_S = 15
"""CPU time allowed beyond the budget, for imports, the last path and confirming a counterexample."""


def main(module: str, name: str, budget_s: str, bug: str = "") -> None:
    end_with_parent()
    contract = next(one for one in contracts_of(module) if one.name == name)
    if sys.platform != "win32":  # on Windows only the caller's timeout applies
        import resource

        limit_s = int(float(budget_s)) + SLACK_S
        resource.setrlimit(resource.RLIMIT_CPU, (limit_s, limit_s))

    from model_checks.contracts.analysis import explore

    exploration = explore(contract, float(budget_s), bug)
    print(json.dumps(exploration._asdict() | {"seconds": time.process_time()}))


if __name__ == "__main__":
    main(*sys.argv[1:])
