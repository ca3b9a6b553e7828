"""The faults that a plan can name. ``telegraft.harness.simulation.cluster.faults`` lists them all."""
