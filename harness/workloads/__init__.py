"""What the clients of a run do, and how their calls are recorded. Start at ``workload``."""
