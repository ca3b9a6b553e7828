"""The text, HTML and JUnit helpers that all of Telegraft's tools share. Nothing here is specific to one command.

Text: ``streams`` writes to the terminal, ``progress`` and ``closing_lines`` frame a long result, and ``formatting``
formats text and numbers. HTML: ``markup`` builds and escapes it, and ``html_document`` makes a page from ``assets``,
with ``line_plot`` and ``palette``. CI: ``ci_report`` writes JUnit XML and Markdown.
"""
