"""Runs the web UI's modules in QuickJS, without a browser.

``host.js`` stubs the browser APIs and ``document.js`` the DOM. The clock is virtual and advances only when idle.
"""

import json
import random
from functools import cache
from pathlib import Path

import quickjs

from telegraft.impl.ui.web import scripts, static_files

HOST = "".join(Path(__file__).with_name(name).read_text() for name in ("host.js", "document.js"))


@cache
def _scripts_of(modules):
    """Return the bundle of these modules, and a script that makes a global of each module in it."""
    sources = static_files.modules()
    names = scripts.in_import_order(sources, *modules)
    constants = "".join(f'const {name.removesuffix(".js")} = {scripts.MODULES}["{name}"];' for name in names)
    return scripts.bundle(sources, *modules), constants


class Engine:
    """One open browser tab. Each module is a global named after its file, such as ``outbox`` for ``outbox.js``."""

    def __init__(self, *modules, answer=None, storage=None):
        """``answer`` maps a request dictionary to what ``fetch`` in ``host.js`` expects. ``storage`` is the
        ``localStorage`` that tabs share."""
        self._context = quickjs.Context()
        self._answer = answer
        self._failure = None
        self._now_ms = 0
        self._context.add_callable("respond", self._respond)
        self._context.add_callable("random", random.random)
        self.storage = {} if storage is None else storage
        self._context.add_callable("storageKeys", lambda: json.dumps(list(self.storage)))
        self._context.add_callable("storageGet", lambda key: self.storage.get(key))
        self._context.add_callable("storageSet", lambda key, value: self.storage.update({key: value}))
        self._context.add_callable("storageRemove", lambda key: self.storage.pop(key, None))
        self._context.eval(HOST)
        for script in _scripts_of(modules):
            self._context.eval(script)

    def _respond(self, request):
        try:
            return json.dumps(self._answer(json.loads(request)))
        except Exception as error:
            self._failure = error
            raise

    def call(self, function, *values):
        """Call a JavaScript function and return its result. Values are passed as JSON."""
        returned = self._context.eval(f"JSON.stringify(({function})(...{json.dumps(values)}) ?? null)")
        return json.loads(returned)

    def run(self, for_ms):
        """Advance the clock, running due timers and promises."""
        self._now_ms += for_ms
        while True:
            while self._context.execute_pending_job():
                pass
            if self._failure:
                raise self._failure
            if not self._context.eval(f"advance({self._now_ms})"):
                return
