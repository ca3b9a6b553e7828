"""Reads the message format of Slack's incoming webhooks."""
