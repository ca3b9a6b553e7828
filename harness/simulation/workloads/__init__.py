"""The workloads of narrow plans. ``telegraft.harness.simulation.cluster.workloads`` lists them all."""
