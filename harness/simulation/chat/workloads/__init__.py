"""The workloads of narrow plans. ``telegraft.harness.simulation.chat.workloads.catalog`` lists them all."""
