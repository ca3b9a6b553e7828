"""A fake node process that prints its ready line and waits, or misbehaves as its argument specifies."""

import json
import os
import signal
import sys
import time


def main(manner: str) -> None:
    if manner == "mute":
        time.sleep(60)
    if manner == "broken":
        sys.exit("error: the port 4711 is in use")
    if manner == "failing":
        sys.exit("error: the disk has failed")
    if manner == "stubborn":
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    else:
        signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(3 if manner == "untidy" else 0))
    signal.signal(signal.SIGUSR1, lambda number, frame: sys.exit(1))  # a crash, when a test wants it
    print("some log line")
    print(json.dumps({"event": "ready", "node_id": 1, "pid": os.getpid()}), flush=True)
    while True:
        time.sleep(0.01)


if __name__ == "__main__":
    main(sys.argv[1])
