"""Searches many seeds for failures, and shrinks, replays and reports them."""
