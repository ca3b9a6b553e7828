"""The workloads of narrow plans. ``harness.simulation.cluster.workloads`` lists them all."""
