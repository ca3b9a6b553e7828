"""Reads the message format of Slack's incoming webhooks, and what other senders make of it."""
