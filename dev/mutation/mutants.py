"""Generates the mutants of a source file, each a replacement of a few bytes.

The syntax tree locates operators, conditions and statements, but the replacement is made in the text, which keeps the
diff minimal. Mutants imitate wiring mistakes: an off-by-one comparison, a missing condition or statement, a dropped or
swapped argument.

Code that cannot affect behavior is skipped: annotations, decorators, class arguments, logging, ``__repr__``, error
messages, assertions and type-checking blocks.

A mutant's id is a digest of its file's path, its function's name and its text, so it survives edits elsewhere in the
file, but not a rename.
"""

import ast
import hashlib
import re
from collections import Counter
from dataclasses import dataclass, field
from itertools import accumulate

COMPARISONS = {
    ast.Lt: ("<", "<="),
    ast.LtE: ("<=", "<"),
    ast.Gt: (">", ">="),
    ast.GtE: (">=", ">"),
    ast.Eq: ("==", "!="),
    ast.NotEq: ("!=", "=="),
    ast.Is: ("is", "is not"),
    ast.IsNot: ("is not", "is"),
    ast.In: ("in", "not in"),
    ast.NotIn: ("not in", "in"),
}
ARITHMETIC = {ast.Add: ("+", "-"), ast.Sub: ("-", "+"), ast.Mult: ("*", "+"), ast.FloorDiv: ("//", "*")}
LARGEST_CONSTANT = 2
"""The largest integer that is incremented. Larger ones are sizes and timeouts, where one more makes no difference."""

IGNORED_ARGUMENTS = {"description", "stacklevel", "strict"}
"""Keyword arguments that are never dropped: they only document, or matter only if there is already a bug."""

SYMMETRIC = {"max", "min", "suppress"}
"""Functions whose argument order does not matter."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A replacement of bytes ``start`` to ``end`` of the file at ``path`` with ``new``."""

    id: str
    path: str  # relative to the root, with forward slashes
    where: str  # the function or class, "" at module level
    line: int
    start: int
    end: int
    new: str
    source: bytes = field(repr=False)

    def applied(self) -> bytes:
        """Return the mutated contents of the file."""
        return self.source[: self.start] + self.new.encode() + self.source[self.end :]


def mutants_of(path: str, source: bytes) -> list[Mutant]:
    """Return all mutants of one file, in source order."""
    finder = _Finder(path, source)
    finder.visit(ast.parse(source))
    return sorted(finder.found, key=lambda mutant: (mutant.start, mutant.end, mutant.new))


class _Finder(ast.NodeVisitor):
    def __init__(self, path: str, source: bytes) -> None:
        self.found: list[Mutant] = []
        self._path = path
        self._source = source
        self._lines = list(accumulate(map(len, source.splitlines(keepends=True)), initial=0))
        self._inside: list[str] = []
        self._same: Counter[str] = Counter()

    # --- source positions --------------------------------------------------------------------------------------------

    def _span(self, node: ast.expr | ast.stmt) -> tuple[int, int]:
        assert node.end_lineno is not None
        assert node.end_col_offset is not None
        return self._lines[node.lineno - 1] + node.col_offset, self._lines[node.end_lineno - 1] + node.end_col_offset

    def _text(self, node: ast.expr | ast.stmt) -> str:
        start, end = self._span(node)
        return self._source[start:end].decode()

    def _add(self, enclosing: ast.expr | ast.stmt, start: int, end: int, new: str) -> None:
        """Record a mutant that replaces bytes ``start`` to ``end`` with ``new``. Its id depends on ``enclosing``."""
        where = ".".join(self._inside)
        context = " ".join(self._text(enclosing).split())
        known_by = "\n".join((self._path, where, context, self._source[start:end].decode(), new))
        self._same[known_by] += 1
        name = hashlib.sha256(f"{known_by}\n{self._same[known_by]}".encode()).hexdigest()[:10]
        line = self._source.count(b"\n", 0, start) + 1
        mutant = Mutant(name, self._path, where, line=line, start=start, end=end, new=new, source=self._source)
        self.found.append(mutant)

    def _replace(self, node: ast.expr | ast.stmt, new: str) -> None:
        self._add(node, *self._span(node), new)

    def _between(self, enclosing: ast.expr, left: ast.expr, right: ast.expr, old: str, new: str) -> None:
        """Add a mutant that replaces the operator between two operands, skipping any parentheses around them."""
        start = self._source.index(old.encode(), self._span(left)[1], self._span(right)[0])
        self._add(enclosing, start, start + len(old), new)

    # --- skipped code ------------------------------------------------------------------------------------------------

    def _function(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> None:
        if node.name in ("__repr__", "__str__"):
            return
        self._inside.append(node.name)
        for default in (*node.args.defaults, *node.args.kw_defaults, *node.body):
            if default is not None:
                self.visit(default)
        self._inside.pop()

    visit_FunctionDef = visit_AsyncFunctionDef = _function

    def visit_ClassDef(self, node: ast.ClassDef) -> None:
        self._inside.append(node.name)
        for statement in node.body:
            self.visit(statement)
        self._inside.pop()

    def visit_JoinedStr(self, node: ast.JoinedStr | ast.TemplateStr) -> None:
        """Skip f-strings and t-strings, which are messages and markup."""

    visit_TemplateStr = visit_JoinedStr

    def visit_Assert(self, node: ast.Assert) -> None:
        """Generate no mutants in assertions, which exist only for the type checker."""

    # --- statements --------------------------------------------------------------------------------------------------

    def visit_AnnAssign(self, node: ast.AnnAssign) -> None:
        if node.value is not None:
            self.visit(node.value)

    def visit_Assign(self, node: ast.Assign) -> None:
        if self._inside and all(isinstance(target, ast.Attribute | ast.Subscript) for target in node.targets):
            self._replace(node, "pass")
        self.generic_visit(node)

    def visit_AugAssign(self, node: ast.AugAssign) -> None:
        self._replace(node, "pass")
        self.generic_visit(node)

    def visit_Raise(self, node: ast.Raise) -> None:
        self._replace(node, "pass")

    def visit_Break(self, node: ast.Break) -> None:
        self._replace(node, "continue")

    def visit_Continue(self, node: ast.Continue) -> None:
        self._replace(node, "break")

    def visit_Return(self, node: ast.Return) -> None:
        if node.value is not None:
            if not isinstance(node.value, ast.Constant):
                self._replace(node, "return None")
            self.visit(node.value)

    def visit_Expr(self, node: ast.Expr) -> None:
        call = node.value.value if isinstance(node.value, ast.Await) else node.value
        if not isinstance(call, ast.Call) or ast.unparse(call.func).startswith(("log.", "super().__init__")):
            return  # exceptions pass their message to ``super().__init__``
        self._replace(node, "pass")
        self.visit(call)

    def visit_If(self, node: ast.If) -> None:
        if not ast.unparse(node.test).endswith("TYPE_CHECKING"):
            self._negate(node.test)
            self.generic_visit(node)

    # --- expressions -------------------------------------------------------------------------------------------------

    def visit_IfExp(self, node: ast.IfExp) -> None:
        self._negate(node.test)
        self.generic_visit(node)

    def _negate(self, test: ast.expr) -> None:
        if not isinstance(test, ast.Compare | ast.UnaryOp):  # other mutants already negate these
            self._replace(test, f"not ({self._text(test)})")

    def visit_UnaryOp(self, node: ast.UnaryOp) -> None:
        if isinstance(node.op, ast.Not):
            self._replace(node, f"bool({self._text(node.operand)})")
        self.generic_visit(node)

    def visit_Compare(self, node: ast.Compare) -> None:
        for left, operator, right in zip((node.left, *node.comparators), node.ops, node.comparators, strict=False):
            self._between(node, left, right, *COMPARISONS[type(operator)])
        self.generic_visit(node)

    def visit_BinOp(self, node: ast.BinOp) -> None:
        if type(node.op) in ARITHMETIC:
            self._between(node, node.left, node.right, *ARITHMETIC[type(node.op)])
        self.generic_visit(node)

    def visit_BoolOp(self, node: ast.BoolOp) -> None:
        """Add mutants that swap ``and`` with ``or``, or replace an operand with True (``and``) or False (``or``)."""
        old, new, neutral = ("and", "or", "True") if isinstance(node.op, ast.And) else ("or", "and", "False")
        for left, right in zip(node.values, node.values[1:], strict=False):
            self._between(node, left, right, old, new)
        for operand in node.values:
            self._add(node, *self._span(operand), neutral)
        self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> None:
        if isinstance(node.value, bool):
            self._replace(node, str(not node.value))
        elif isinstance(node.value, int) and node.value <= LARGEST_CONSTANT:
            self._replace(node, str(node.value + 1))

    def visit_Call(self, node: ast.Call) -> None:
        symmetric = isinstance(node.func, ast.Name) and node.func.id in SYMMETRIC
        for left, right in [] if symmetric else zip(node.args, node.args[1:], strict=False):
            if not isinstance(left, ast.Starred) and not isinstance(right, ast.Starred):
                self._swap_arguments(node, left, right)
        for keyword in node.keywords:
            if keyword.arg is not None and keyword.arg not in IGNORED_ARGUMENTS:
                self._drop_keyword(node, keyword)
        self.generic_visit(node)

    def _swap_arguments(self, call: ast.Call, left: ast.expr, right: ast.expr) -> None:
        start, left_end = self._span(left)
        right_start, end = self._span(right)
        if self._text(left) != self._text(right):
            between = self._source[left_end:right_start].decode()
            self._add(call, start, end, self._text(right) + between + self._text(left))

    def _drop_keyword(self, call: ast.Call, keyword: ast.keyword) -> None:
        start = self._lines[keyword.lineno - 1] + keyword.col_offset
        end = self._span(keyword.value)[1]
        comma = re.compile(rb"\s*,\s*").match(self._source, end)
        self._add(call, start, comma.end() if comma else end, "")
