"""The types of fault, one in each module. ``telegraft.harness.faults.registry`` lists them."""
