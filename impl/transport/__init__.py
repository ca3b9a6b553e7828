"""The network between nodes: framed messages (``wire``) over streams (``tcp``)."""
