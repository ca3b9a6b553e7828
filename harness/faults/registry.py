"""Lists all fault families (types of fault) by name, for the command line, the schedule and the report."""

from telegraft.harness.faults.families.client_link import ClientLink
from telegraft.harness.faults.families.clock_step import ClockStep
from telegraft.harness.faults.families.corrupt_file import CorruptFile
from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.families.disk import DiskFailing, DiskFull, DiskHung, DiskSlow
from telegraft.harness.faults.families.double_request import DoubleRequest
from telegraft.harness.faults.families.kill import Kill, PowerCut
from telegraft.harness.faults.families.partial_partition import PartialPartition
from telegraft.harness.faults.families.partition import Partition
from telegraft.harness.faults.families.pause import Pause
from telegraft.harness.faults.families.rollback import Rollback
from telegraft.harness.faults.families.rolling_restart import RollingRestart
from telegraft.harness.faults.families.slow_link import SlowLink
from telegraft.harness.faults.families.start_errors import StartErrors
from telegraft.harness.faults.family import Family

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
