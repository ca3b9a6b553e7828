"""Describes a safety copy for the doctor and the cluster's health."""

from telegraft.impl.node.service import SafetyCopy

ORIGINS = {
    "log-repair": "from the repair of a damaged log (check the disk)",
    "snapshot-repair": "from the repair of a damaged snapshot (check the disk)",
    "state-repair": "from a rebuild of the state (check the disk and memory)",
    "operator": "set aside by an operator",
    "earlier-release": "from a repair by an earlier release",
}


def describe_copy(copy: SafetyCopy) -> str:
    origin = ORIGINS.get(copy.cause, copy.cause)  # a later release may have more
    end = "a healthy node erases it within erase_hours" if copy.expires else "it stays until you remove it"
    return f"safety copy {copy.name}: {copy.size_bytes:,} bytes {origin}; {end}"
