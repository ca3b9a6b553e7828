"""Changes who belongs to the cluster, and tracks each member's identity, address, release, clock and health."""
