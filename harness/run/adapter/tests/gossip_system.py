"""A grow-only set whose nodes gossip over UDP. This file is both the adapter and, as a script, the server."""

import json
import socket
import socketserver
import sys
import threading
import time

ROUND_S = 0.05


def serve(host, client_port, gossip_port, peers, phase_s):
    sets, lock = {}, threading.Lock()
    gossip = socket.socket(type=socket.SOCK_DGRAM)
    gossip.bind((host, gossip_port))

    def merge(others):
        with lock:
            for key, values in others.items():
                sets[key] = sorted({*sets.get(key, ()), *values})
            return dict(sets)

    def listen():
        while True:
            merge(json.loads(gossip.recv(65535)))

    class Client(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                key, added = json.loads(line)
                self.wfile.write(json.dumps(merge({key: added})[key]).encode() + b"\n")

    socketserver.ThreadingTCPServer.allow_reuse_address = True
    for task in (listen, socketserver.ThreadingTCPServer((host, client_port), Client).serve_forever):
        threading.Thread(target=task).start()
    while True:
        for peer in peers:
            gossip.sendto(json.dumps(merge({})).encode(), tuple(peer))
        time.sleep(ROUND_S - (time.time() - phase_s) % ROUND_S)


if __name__ == "__main__":
    serve(*json.loads(sys.argv[1]))

from telegraft.harness.systems import System  # noqa: E402 (the server starts faster without it)

OPTIONS = {"leak": "node 3 gossips to the `bind` addresses"}


class Gossip(System):
    ports = ("client", "gossip")
    udp_ports = ("gossip",)
    own_addresses = True
    models = ("set",)
    options = OPTIONS
    has_leader = False

    def commands(self, site):
        leaks = self.is_on("leak") and site.node == 3
        peers = [
            (peer.bind_host, peer.bind["gossip"]) if leaks else (peer.advertise_host, peer.advertise["gossip"])
            for peer in site.sites.values()
            if peer is not site
        ]
        phase_s = 0.004 if leaks else 0  # a leak is hardest to notice just after a proxied datagram
        settings = json.dumps([site.bind_host, site.bind["client"], site.bind["gossip"], peers, phase_s])
        return [[sys.executable, "-I", "-S", __file__, settings]]

    def is_healthy(self, sites):
        for site in sites.values():
            self.connect(site).close()
        return True

    def leader(self, sites):
        return None

    def connect(self, site):
        return socket.create_connection((site.advertise_host, site.advertise["client"]), 10)

    def close(self, connection):
        connection.close()

    def ask(self, connection, f, key, value):
        connection.sendall(json.dumps([key, [value] if f == "add" else []]).encode() + b"\n")
        with connection.makefile() as lines:
            values = json.loads(lines.readline())
        return values if f == "read" else None
