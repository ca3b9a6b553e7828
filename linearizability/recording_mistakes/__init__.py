"""Notices when a model may have misread a history, for example by ignoring its keys."""
