"""The modules of the page without a browser, in an engine for JavaScript.

``host.js`` stands for the browser, and ``document.js`` for its document. The clock is virtual: time passes when there
is nothing else to do.
"""

import json
import random
import re
from pathlib import Path

import quickjs

from impl.ui.web.static_files import assets

HOST = "".join(Path(__file__).with_name(name).read_text() for name in ("host.js", "document.js"))
IMPORT = re.compile(r'^import (\{.*?\}) from "\./(.*?)";$', re.MULTILINE)
EXPORT = re.compile(r"^export ((?:async )?(?:class|function|const) (\w+))", re.MULTILINE)


class Engine:
    """One page that is open. Its modules are there by their names: ``log.Log`` is that of ``log.js``."""

    def __init__(self, *modules, answer=None, kept=None):
        """``answer`` takes a request as a dictionary and returns what ``fetch`` in ``host.js`` expects. ``kept``: the
        storage of the browser, which all its pages share."""
        self._context = quickjs.Context()
        self._answer = answer
        self._failure = None
        self._now_ms = 0
        self._context.add_callable("answerOf", self._answer_of)
        self._context.add_callable("random", random.random)
        self.kept = {} if kept is None else kept
        self._context.add_callable("keptKeys", lambda: json.dumps(list(self.kept)))
        self._context.add_callable("keptAt", lambda key: self.kept.get(key))
        self._context.add_callable("keep", lambda key, value: self.kept.update({key: value}))
        self._context.add_callable("forget", lambda key: self.kept.pop(key, None))
        self._context.eval(HOST)
        self._loaded = set()
        for name in modules:
            self._load(name)

    def _load(self, name):
        """Run a module and those that it needs. None can import another here: each becomes what a function returns."""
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

    def _answer_of(self, request):
        try:
            return json.dumps(self._answer(json.loads(request)))
        except Exception as error:
            self._failure = error
            raise

    def call(self, function, *values):
        """What a function in JavaScript returns, called with plain values; all of them cross as JSON."""
        returned = self._context.eval(f"JSON.stringify(({function})(...{json.dumps(values)}) ?? null)")
        return json.loads(returned)

    def run(self, for_ms):
        """Let time pass."""
        self._now_ms += for_ms
        while True:
            while self._context.execute_pending_job():
                pass
            if self._failure:
                raise self._failure
            if not self._context.eval(f"advance({self._now_ms})"):
                return
