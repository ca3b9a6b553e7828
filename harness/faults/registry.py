"""Lists all fault families (types of fault) by name, for the command line, the schedule and the report."""

from __future__ import annotations

from telegraft.harness.faults.client_link import ClientLink
from telegraft.harness.faults.clock_step import ClockStep
from telegraft.harness.faults.corrupt_file import CorruptFile
from telegraft.harness.faults.crash_images import CrashImages
from telegraft.harness.faults.disk import DiskFailing, DiskFull, DiskHung, DiskSlow
from telegraft.harness.faults.double_request import DoubleRequest
from telegraft.harness.faults.family import Family
from telegraft.harness.faults.kill import Kill, PowerCut
from telegraft.harness.faults.partial_partition import PartialPartition
from telegraft.harness.faults.partition import Partition
from telegraft.harness.faults.pause import Pause
from telegraft.harness.faults.rollback import Rollback
from telegraft.harness.faults.rolling_restart import RollingRestart
from telegraft.harness.faults.slow_link import SlowLink
from telegraft.harness.faults.start_errors import StartErrors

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
