"""The chat's HTTP API. Start at ``dispatcher``, which takes a request to its endpoint."""
