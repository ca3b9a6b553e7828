"""Decides who a request's caller is, and what that caller may do."""
