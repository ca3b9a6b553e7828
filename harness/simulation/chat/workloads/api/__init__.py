"""The workloads that exercise the HTTP API and subscriptions with raw requests."""
