"""Load tests of a running cluster: throughput, latency and resource use (``telegraft bench load``)."""
