"""Lists the general faults that can hit any kind of node. A service's plan draws from these."""

from telegraft.harness.simulation.faults import disks, network, processes
from telegraft.harness.simulation.faults.injection import FaultKinds

NODE_KINDS: FaultKinds = network.KINDS | processes.KINDS | disks.KINDS
