"""Takes a run of Jepsen, Maelstrom or Telegraft as it was saved, for the ``check`` command.

``folders`` finds the run, ``saved_run`` reads it, and ``choices`` selects the options that the user left out.
Where several models fit, ``candidates`` compares their verdicts.
``conclusion`` applies what concerns the whole run to the model's verdict. A verdict that Jepsen or Maelstrom saved
is read only by the tool ``compare_runs``.
"""
