"""The maintainers' tools: generators of checked-in files, mutation testing, browser checks and the nightly run.

They need a checkout, and are not installed.
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "dev":
    raise ImportError("write telegraft.dev instead of dev, in imports and after `python -m`")
