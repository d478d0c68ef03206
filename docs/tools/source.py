"""Signatures and docstrings, read from the source. Those of live objects differ between versions of Python."""

from __future__ import annotations

import ast
import inspect
import sys
from functools import cache
from itertools import pairwise
from typing import Any, NamedTuple

Function = ast.FunctionDef | ast.AsyncFunctionDef
WIDTH = 88


class Field(NamedTuple):
    type: str
    default: str
    doc: str


def is_ours(thing: object) -> bool:
    return (inspect.isclass(thing) or inspect.isfunction(thing)) and thing.__module__.startswith("logeion")


@cache
def tree(module: str) -> ast.Module:
    return ast.parse(inspect.getsource(sys.modules[module]))


def definition(thing: Any) -> Any:
    """The statement that defines a class or a function. Of overloads it is the last, which has the defaults."""
    found: Any = tree(thing.__module__)
    for name in thing.__qualname__.split("."):
        found = [node for node in found.body if getattr(node, "name", "") == name][-1]
    return found


def assignments(body: list[ast.stmt]) -> dict[str, Field]:
    """What these statements assign, each with the docstring below it."""
    found = {}
    for node, below in pairwise([*body, ast.Pass()]):
        if isinstance(node, ast.AnnAssign | ast.Assign):
            typed = isinstance(node, ast.AnnAssign)
            doc = ast.get_docstring(ast.Module([below], [])) or ""
            field = Field(ast.unparse(node.annotation) if typed else "", ast.unparse(node.value or []), doc)
            found |= dict.fromkeys(map(ast.unparse, [node.target] if typed else node.targets), field)
    return found


def fields(kind: type) -> dict[str, Field]:
    """The public fields of a class and its bases, and the attributes that ``__init__`` describes."""
    found = {}
    for base in filter(is_ours, reversed(kind.__mro__)):
        body = definition(base).body
        for name, field in assignments(body).items():
            if field.type:
                found[name] = field
            elif name in found:
                found[name] = found[name]._replace(default=field.default)
        for init in (node for node in body if getattr(node, "name", "") == "__init__"):
            described = {name: field for name, field in assignments(init.body).items() if field.doc}
            found |= {name.removeprefix("self."): field._replace(default="") for name, field in described.items()}
    return {name: field for name, field in found.items() if not name.startswith("_")}


def signature(head: str, function: Any) -> str:
    def shown(argument: ast.arg, default: ast.expr | None) -> str:
        if isinstance(default, ast.Name) and type(value := function.__globals__.get(default.id)) in (
            int,
            float,
            str,
            tuple,
        ):
            default = ast.Constant(value)
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    node = definition(function)
    given = node.args
    positional = given.posonlyargs + given.args
    parts = list(
        map(shown, positional, [None] * (len(positional) - len(given.defaults)) + given.defaults, strict=False)
    )
    if given.posonlyargs:
        parts.insert(len(given.posonlyargs), "/")
    if given.vararg or given.kwonlyargs:
        parts.append("*" + ast.unparse(given.vararg or []))
    parts += map(shown, given.kwonlyargs, given.kw_defaults, strict=False)
    if given.kwarg:
        parts.append("**" + ast.unparse(given.kwarg))
    parts = [part for part in parts if part.partition(":")[0] not in ("self", "cls")]
    result = "" if node.name == "__init__" else f" -> {ast.unparse(node.returns)}"
    line = f"{head}({', '.join(parts)}){result}"
    return line if len(line) <= WIDTH else "\n".join([f"{head}(", *(f"    {part}," for part in parts), f"){result}"])
