"""The web page of the chat, which every node serves.

Theory of operation
-------------------
``assets/`` holds the page as browsers get it: plain modules, no build step, nothing from elsewhere. It uses the HTTP
API like any other client. When its node goes away, it continues with another member of the group.

*Nothing that people write can become part of the page.* Texts are only ever put into text nodes (``view.js``), and the
content security policy allows no script, style or connection but those of the group.
"""
