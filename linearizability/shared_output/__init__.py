"""The text, HTML and JUnit helpers that all of Telegraft's tools share. Nothing here is specific to one command.

Text: ``streams`` writes to the terminal, ``progress`` and ``closing_lines`` frame a long result, and ``formatting``
formats numbers and escapes text. HTML: ``html_document`` builds a page from ``assets``, with ``line_plot`` and
``palette``. CI: ``ci_report`` writes JUnit XML and Markdown.
"""
