"""Delivers newly applied messages and presence updates to the clients that subscribe to them."""
