"""Subscriptions: delivers the messages that a node applies to its subscribers."""
