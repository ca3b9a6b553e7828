"""A minimal scripted HTTP server for tests of the load generator."""

import contextlib
import re
import socket
import threading

LENGTH = re.compile(rb"content-length: *([0-9]+)", re.IGNORECASE)


def answer(status=200, body=b"{}", headers=()):
    """Return a complete HTTP response."""
    lines = [f"HTTP/1.1 {status} Words", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


def head_of(stream):
    """The head of the next request; empty at the end of the connection."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (line := stream.readline()):
            return b""
        head += line
    return head


@contextlib.contextmanager
def served(answer_to, port=0, serve_http2=None):
    """The address of a server. ``answer_to`` gets each whole request and returns the bytes of its answer, None to end
    the connection. It is called by one thread for each connection. ``serve_http2`` takes over HTTP/2 connections."""
    listener = socket.create_server(("127.0.0.1", port))
    threads = []

    def serve(connection):
        with contextlib.suppress(OSError), connection, connection.makefile("rb") as stream:  # the client may have gone
            while head := head_of(stream):
                if head.startswith(b"PRI * "):
                    serve_http2(connection, stream)
                    return
                found = LENGTH.search(head)
                reply = answer_to(head + stream.read(int(found[1]) if found else 0))
                if reply is None:
                    return
                connection.sendall(reply)

    def accept():
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            thread = threading.Thread(target=serve, args=(connection,), daemon=True)
            thread.start()
            threads.append(thread)

    accepting = threading.Thread(target=accept, daemon=True)
    accepting.start()
    try:
        yield listener.getsockname()
    finally:
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()
        accepting.join()
        for thread in threads:
            thread.join()
