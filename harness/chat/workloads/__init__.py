"""The work of clients under faults: one module per workload, and the calls they make."""
