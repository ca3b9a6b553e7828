"""Lists all fault families (types of fault) by name, for the command line, the schedule and the report."""

from __future__ import annotations

from harness.faults.client_link import ClientLink
from harness.faults.clock_step import ClockStep
from harness.faults.corrupt_file import CorruptFile
from harness.faults.crash_images import CrashImages
from harness.faults.disk import DiskFailing, DiskFull, DiskHung, DiskSlow
from harness.faults.double_request import DoubleRequest
from harness.faults.family import Family
from harness.faults.kill import Kill, PowerCut
from harness.faults.partial_partition import PartialPartition
from harness.faults.partition import Partition
from harness.faults.pause import Pause
from harness.faults.rollback import Rollback
from harness.faults.rolling_restart import RollingRestart
from harness.faults.slow_link import SlowLink
from harness.faults.start_errors import StartErrors

FAMILIES: dict[str, Family] = {
    family.name: family
    for family in (
        Kill(),
        Pause(),
        Partition(),
        ClientLink(),
        DiskFull(),
        DiskSlow(),
        DiskHung(),
        ClockStep(),
        PartialPartition(),
        SlowLink(),
        RollingRestart(),
        CorruptFile(),
        Rollback(),
        DiskFailing(),
        PowerCut(),
        CrashImages(),
        StartErrors(),
        DoubleRequest(),
    )
}
