"""Writes run folders, and loads those of any release, together with the user's code that they name.

Start at ``run_folder``.
"""
