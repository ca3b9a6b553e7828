"""Pays out gift cards, each at most once. It needs no library, and keeps its data in memory.

BUG=check-then-pay  looks for an earlier payout before it takes the lock
"""

import os
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BUG = os.environ.get("BUG", "")

payouts: Counter[str] = Counter()
lock = threading.Lock()


def redeem(card: str) -> bool:
    was_paid = card in payouts
    time.sleep(0.02)  # stands for a call to a service that knows the exchange rate
    with lock:
        if BUG != "check-then-pay":
            was_paid = card in payouts
        if not was_paid:
            payouts[card] += 1
    return not was_paid


class Shop(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.reply(200 if redeem(self.path) else 409)

    def do_GET(self) -> None:
        with lock:
            repeated = [f"{card} was paid {times} times\n" for card, times in payouts.items() if times > 1]
        self.reply(200, "".join(repeated))

    def reply(self, status: int, text: str = "") -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("0.0.0.0", 8000), Shop).serve_forever()
