"""The faults that a plan can name. ``harness.simulation.cluster.faults`` lists them all."""
