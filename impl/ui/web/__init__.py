"""The web UI, served by every node.

``assets/`` holds plain JavaScript modules, with no build step or dependencies. They use the public HTTP API and fail
over to another node. To prevent XSS, user text goes only into text nodes (``dom.js``), and the content security policy
allows only the cluster's own scripts, styles and connections.
"""
