"""The faults that a plan can name. ``telegraft.harness.simulation.chat.faults.kinds`` lists them all."""
