"""An application for tests of the server."""

from telegraft.impl.http.application import Application


class Responding(Application):
    """Passes each request's head and body to ``handler``. With ``paths``, it leaves all others to ``asgi``."""

    def __init__(self, handler, paths=None, asgi=None):
        self._handler = handler
        self._paths = paths
        self._asgi = asgi

    async def respond(self, head, channel):
        if self._paths and head.path not in self._paths:
            return self._asgi

        body = b""
        has_more = True
        while has_more:
            piece, has_more = await channel.receive_body()
            body += piece
        return await self._handler(head, body)
