"""A node process with an injected bug: on SIGTERM, the leader exits without transferring leadership."""

import sys
from pathlib import Path

from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.cli.node import node_process
from telegraft.impl.runtime.processes.shutdown import end_with_parent


class NodeWithoutTransfer(ChatNode):
    async def hand_over(self, timeout_s: float) -> None:
        self.subscriptions.close("stopping")


if __name__ == "__main__":
    end_with_parent()
    sys.exit(node_process.main(Path(sys.argv[1]), node_class=NodeWithoutTransfer))
