"""Load on a running cluster: its throughput, the times of its answers, and the cost for its nodes."""
