"""An HTTP/1.1 server on trio for ASGI applications, with an optional fast path."""
