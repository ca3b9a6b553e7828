"""Measures which branches of some modules' functions are taken.

A *branch* is the entry to a function, a loop body, a ``case`` or an ``except``, or one outcome of a condition. Each
operand of ``and`` and ``or`` is a condition of its own, also in conditional expressions and comprehensions, which
line-based coverage cannot tell apart. Assertions are exempt.

Each module's source is compiled again with a probe at every branch, and its live functions are given that code, so
references that were imported earlier are measured too. A function gets its own code back once all of its branches were
taken, so the probes soon cost nothing. If a function cannot be found, its branches count as not taken.
"""

import ast
import gc
import inspect
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import CodeType, FunctionType, ModuleType
from typing import NamedTuple, Self

PROBE = "__branch_probe__"


class Branch(NamedTuple):
    module: str
    function: str  # the outermost one
    line: int
    missing: str  # what it means that the branch was not taken

    def __str__(self) -> str:
        return f"{self.module}, line {self.line}, in {self.function}: {self.missing}"


class BranchCoverage:
    """A context manager within which the modules have probes. They count only within ``recording``."""

    def __init__(self, modules: Sequence[ModuleType]) -> None:
        self.branches: list[Branch] = []
        self._is_recording = False
        self._modules = modules
        self._taken: set[int] = set()
        self._remaining: Counter[tuple[str, str]] = Counter()  # by module and function
        self._originals: defaultdict[tuple[str, str], list[tuple[FunctionType, CodeType]]] = defaultdict(list)

    def __enter__(self) -> Self:
        gc.unfreeze()  # frozen objects are not listed
        functions = [value for value in gc.get_objects() if type(value) is FunctionType]
        for module in self._modules:
            self._instrument(module, [function for function in functions if function.__globals__ is vars(module)])
        self._remaining.update((branch.module, branch.function) for branch in self.branches)
        return self

    def __exit__(self, *error: object) -> None:
        for key in list(self._originals):
            self._restore(key)
        for module in self._modules:
            delattr(module, PROBE)

    @contextmanager
    def recording(self) -> Iterator[None]:
        self._is_recording = True
        try:
            yield
        finally:
            self._is_recording = False

    def missed(self) -> list[Branch]:
        """Return the branches that were never taken."""
        return [branch for number, branch in enumerate(self.branches) if number not in self._taken]

    def _instrument(self, module: ModuleType, functions: Sequence[FunctionType]) -> None:
        tree = ast.parse(inspect.getsource(module))
        _Probes(module.__name__, self.branches).visit(tree)
        compiled = compile(ast.fix_missing_locations(tree), inspect.getfile(module), "exec", dont_inherit=True)
        by_position = defaultdict(list)
        for code in _nested_code(compiled):
            by_position[code.co_qualname, code.co_firstlineno].append(code)

        setattr(module, PROBE, self._probe)
        for function in functions:
            original = function.__code__
            candidates = by_position[original.co_qualname, original.co_firstlineno]
            if len(candidates) == 1:
                self._originals[module.__name__, original.co_name].append((function, original))
                function.__code__ = candidates[0]

    def _probe[T](self, if_true: int, value: T) -> T:
        number = if_true if value else if_true + 1
        if number not in self._taken and self._is_recording:
            self._taken.add(number)
            branch = self.branches[number]
            key = (branch.module, branch.function)
            self._remaining[key] -= 1
            if not self._remaining[key]:
                self._restore(key)
        return value

    def _restore(self, key: tuple[str, str]) -> None:
        for function, code in self._originals.pop(key, ()):
            function.__code__ = code


def _nested_code(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested_code(constant)


class _Probes(ast.NodeTransformer):
    """Adds probes to the functions of a module, and appends their branches to a list."""

    def __init__(self, module: str, branches: list[Branch]) -> None:
        self._module = module
        self._branches = branches
        self._function = ""
        self._returns_bool = False

    def visit(self, node: ast.AST) -> ast.AST:
        if self._function:
            return self._with_probes(node)
        if not isinstance(node, ast.FunctionDef | ast.Lambda):
            return self.generic_visit(node)

        self._function = node.name if isinstance(node, ast.FunctionDef) else "<lambda>"
        self._with_probes(node)
        self._function = ""
        return node

    def _with_probes(self, node: ast.AST) -> ast.AST:
        match node:
            case ast.Assert() | ast.match_case(body=[ast.Expr(ast.Call(ast.Name("assert_never")))]):
                return node
            case ast.FunctionDef():
                self._mark(node.body, node.lineno, f"`{node.name}` is never called")
                self._returns_bool = node.returns is not None and ast.unparse(node.returns) == "bool"
            case ast.Return(ast.BoolOp() as test) if self._returns_bool:
                node.value = self._condition(test)
            case ast.For():
                self._mark(node.body, node.lineno, "the loop's body is never entered")
                if node.orelse:
                    self._mark(node.orelse, node.lineno, "the loop's `else` is never entered")
            case ast.ExceptHandler():
                self._mark(node.body, node.lineno, "the exception is never caught")
            case ast.match_case():
                self._mark(node.body, node.pattern.lineno, f"`case {ast.unparse(node.pattern)}` is never entered")
                if node.guard is not None:
                    node.guard = self._condition(node.guard)
            case ast.While(test=ast.Constant(True)):
                pass
            case ast.If() | ast.IfExp() | ast.While():
                node.test = self._condition(node.test)
            case ast.comprehension():
                node.ifs = [self._condition(test) for test in node.ifs]
            case ast.BoolOp():
                # Outside a condition, the last operand may be a plain value, as in ``guests or ()``.
                *deciding, last = node.values
                if isinstance(last, ast.Compare | ast.UnaryOp):
                    last = self._condition(last)
                node.values = [*map(self._condition, deciding), last]
        return self.generic_visit(node)

    def _condition(self, test: ast.expr) -> ast.expr:
        match test:
            case ast.Call(ast.Name(name)) if name == PROBE:
                return test
            case ast.BoolOp():
                test.values = [self._condition(operand) for operand in test.values]
                return test
            case ast.UnaryOp(ast.Not()):
                test.operand = self._condition(test.operand)
                return test
        text = ast.unparse(test)
        return self._call(test, test.lineno, f"`{text}` is never true", f"`{text}` is never false")

    def _mark(self, body: list[ast.stmt], line: int, missing: str) -> None:
        body.insert(0, ast.Expr(self._call(ast.Constant(True), line, missing)))

    def _call(self, value: ast.expr, line: int, *outcomes: str) -> ast.Call:
        first = len(self._branches)
        self._branches += [Branch(self._module, self._function, line, missing) for missing in outcomes]
        return ast.Call(ast.Name(PROBE, ast.Load()), [ast.Constant(first), value], [])
