"""``telegraft`` for tests that need no ``valid`` run. At the small size, its runs end soon after their faults.

They wait for fewer operations, and do not play the scenarios to their end, which takes as long as the rest of the run.
"""

import sys
from unittest.mock import AsyncMock, patch

from telegraft.dev.sizes import sized
lazy from telegraft.harness.chat.workloads.scenarios import Scenarios
lazy from telegraft.harness.run import fault_phase
lazy from telegraft.harness.verdict import decide
lazy from telegraft.impl.cli import app

TELEGRAFT = [sys.executable, "-P", "-m", sized(__name__, "telegraft.impl.cli.app")]

MIN_SUCCEEDED = 50

if __name__ == "__main__":
    with (
        patch.object(fault_phase, "MIN_SUCCEEDED", MIN_SUCCEEDED),
        patch.object(decide, "MIN_SUCCEEDED", MIN_SUCCEEDED),
        patch.object(Scenarios, "finish", AsyncMock()),
    ):
        sys.exit(app.main())
