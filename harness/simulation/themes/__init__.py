"""The kinds of plan that seeds draw in turn. ``telegraft.harness.simulation.cluster.draw`` has their order."""
