"""An HTTP/1.1 server on trio, for applications that it calls directly or through ASGI."""
