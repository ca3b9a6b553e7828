"""Runs the web UI's modules in QuickJS, without a browser.

``host.js`` stubs the browser APIs and ``document.js`` the DOM. The clock is virtual and advances only when idle.
"""

import json
import random
import re
from pathlib import Path

import quickjs

from impl.ui.web.static_files import assets

HOST = "".join(Path(__file__).with_name(name).read_text() for name in ("host.js", "document.js"))
IMPORT = re.compile(r'^import (\{.*?\}) from "\./(.*?)";$', re.MULTILINE)
EXPORT = re.compile(r"^export ((?:async )?(?:class|function\*?|const) (\w+))", re.MULTILINE)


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
        self._loaded = set()
        for name in modules:
            self._load(name)

    def _load(self, name):
        """Evaluate a module and its imports. This engine has no ``import``, so each module is wrapped in a function."""
        if name in self._loaded:
            return
        self._loaded.add(name)
        source = assets()[name].content.decode()
        for _, other in IMPORT.findall(source):
            self._load(other)
        source = IMPORT.sub(lambda found: f"const {found[1]} = modules.{found[2].removesuffix('.js')};", source)
        names = ", ".join(name for _, name in EXPORT.findall(source))
        source = EXPORT.sub(r"\1", source)
        module = name.removesuffix(".js")
        self._context.eval(f"const {module} = modules.{module} = (() => {{ {source}\nreturn {{ {names} }}; }})();")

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
