"""Checks the specifications, and that the implementation follows them. Start at ``explorer`` or ``conformance``.

Each part imports only those in the rows below it:

- ``cli`` is the ``telegraft model`` command.
- ``raft_cores`` simulates clusters of bare Raft cores, ``contracts`` compares functions by symbolic execution, and
  ``profiles`` names the built-in models.
- ``conformance`` compares the implementation with the specification, ``mutants`` has the injected bugs, and
  ``model_source`` loads a user's model.
- ``counterexamples`` presents, saves and replays paths, and ``proof`` checks the safety proof.
- ``explorer`` is the model checker, and ``ci_options`` has the options for reports to a CI server.
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "model_checks":
    raise ImportError("write telegraft.model_checks instead of model_checks, in imports and after `python -m`")
