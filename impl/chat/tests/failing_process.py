"""A simulated state-machine process that starts slowly, can hang, and can die in any call."""

import signal

from telegraft.harness.simulation.chat.state_machine_process import SimulatedProcess

START_PAUSES = 2
"""A start takes as long as this many pauses of the node."""

MAX_REFUSALS = 20
"""The refused connections in a row after which a node is taken to wait forever."""


class FailingProcess(SimulatedProcess):
    """Dies at the calls that ``sites`` chooses. Only the node starts a child."""

    def __init__(self, database, environment, sites, *, is_child):
        super().__init__(database, environment)
        self.is_hung = False
        self.fails_to_start = False
        self.timeouts = []
        self._sites = sites
        self._is_child = is_child
        self._status = -signal.SIGKILL if is_child else None  # None while it runs
        self._remaining_pauses = START_PAUSES
        self._refusals = 0

    def connect_if_running(self):
        if self._sites.draw("machine.connect", ("death",)):
            self.kill()
        if self._status is not None or self._remaining_pauses:
            self._refusals += 1
            if self._refusals > MAX_REFUSALS:
                raise SystemError("a node neither starts its state machine process nor waits for it")
            raise ConnectionRefusedError

        self._refusals = 0
        return super().connect_if_running()

    def before_send(self):
        if self._sites.draw("machine.send", ("death",)):
            self.kill()

    def respond(self, end):
        """Handle one request. The process may die before that, or with its response unsent or incomplete."""
        if self.is_hung:
            self.wait_for_timeout()
            return
        fate = self._sites.draw("machine.receive", ("death", "lost response", "torn response"))
        if fate == "death":
            self.kill()
            raise ConnectionResetError

        super().respond(end)
        if fate:
            kept_bytes = len(end.received) // 2 if fate == "torn response" else 0
            del end.received[kept_bytes:]
            self.kill()

    def pause(self):
        self._remaining_pauses = max(self._remaining_pauses - 1, 0)

    def set_timeout(self, delay_s, on_timeout):
        self.timeouts.append(on_timeout)
        return self.timeouts.clear

    def wait_for_timeout(self):
        if not self.timeouts:
            raise SystemError("a node waits forever for its hung state machine process")
        self.timeouts.pop()()

    # --- the methods of a child process ------------------------------------------------------------------------------

    def _spawn(self):
        if self._status is None:
            raise SystemError("a node starts a second state machine process")
        self._status = 1 if self.fails_to_start else None
        return self

    def poll(self):
        return self._status

    wait = poll

    def kill(self):
        super().kill()
        self._remaining_pauses = START_PAUSES
        if self._is_child:
            self._status = -signal.SIGKILL
