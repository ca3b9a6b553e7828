"""Workloads that drive the transport, TLS, the HTTP server and the verification of peers by themselves."""
