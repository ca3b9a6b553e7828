"""Checks that the implementation follows the specification. Only this package and the harness import both."""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "model_checks":
    raise ImportError("write telegraft.model_checks instead of model_checks, in imports and after `python -m`")
