"""Fault-injection tests, deterministic simulation and benchmarks of running clusters."""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "harness":
    raise ImportError("write telegraft.harness instead of harness, in imports and after `python -m`")
