"""A stand-in for a shop that pays out gift cards. With the argument ``racy``, it checks a card before it locks."""

import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

IS_RACY = "racy" in sys.argv

paid = []
lock = threading.Lock()


def pay(card):
    was_paid = card in paid
    time.sleep(0.1)
    with lock:
        if was_paid or (card in paid and not IS_RACY):
            return 409
        paid.append(card)
        return 200


class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response_only(pay(self.path) if self.path.startswith("/pay/") else 404)
        self.end_headers()

    def do_GET(self):
        self.wfile.write("".join(f"{card}\n" for card in set(paid) if paid.count(card) > 1).encode())


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("0.0.0.0", 8000), Shop).serve_forever()
