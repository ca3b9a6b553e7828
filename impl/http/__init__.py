"""An HTTP/1.1 server on trio for ASGI applications. An optional handler, the *fast path*, can bypass ASGI."""
