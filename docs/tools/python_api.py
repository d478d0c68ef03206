"""The pages of the Python API: each public name, and the classes that their signatures mention."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
import sys
from collections.abc import Iterator
from typing import Any, is_typeddict

from logeion.errors import ERRORS
from logeion.testing import plugin
from logeion.wire.fields import Struct

from .markup import anchor, code, fenced, inline, prose, table
from .source import Function, assignments, definition, fields, is_ours, signature, tree

# A name that several modules offer is described on the first of their pages.
PAGES = {
    "logeion": ("client.md", "Blocking client"),
    "logeion.aio": ("aio.md", "Asyncio client"),
    "logeion.streams": ("streams.md", "Streams API"),
    "logeion.database": ("database.md", "Database API"),
    "logeion.client.instance": ("instance.md", "Instance API"),
    "logeion.testing": ("testing.md", "Testing API"),
    "logeion.otel": ("otel.md", "OpenTelemetry API"),
    "logeion.csv": ("csv.md", "CSV API"),
    "logeion.errors": ("errors.md", "Errors"),
    "logeion.client": ("low-level.md", "Low-level client"),
}
# The first word in the docstring of what has a public name, but is meant for Logeion's own code. It is left out.
INTERNAL = "Internal: "
SYNTAX = {
    "__enter__": "with",
    "__aenter__": "async with",
    "__iter__": "for",
    "__aiter__": "async for",
    "__await__": "await",
    "__contains__": "in",
    "__len__": "len(x)",
    "__getitem__": "x[key]",
    "__setitem__": "x[key] = value",
    "__delitem__": "del x[key]",
}


def offered(module: str) -> dict[str, Any]:
    loaded = importlib.import_module(module)
    constants = assignments(tree(module).body)
    names = [name for name, thing in vars(loaded).items() if is_ours(thing) or name in constants]
    names = getattr(loaded, "__all__", names)
    found = {name: getattr(loaded, name) for name in sorted(names, key=lambda name: (name.lower(), name))}
    public = {name: thing for name, thing in found.items() if name[0] != "_" and not inspect.ismodule(thing)}
    return {name: thing for name, thing in public.items() if not is_internal(thing)}


def is_internal(thing: object) -> bool:
    return (thing.__doc__ or "").startswith(INTERNAL)


def is_error(thing: object) -> bool:
    return inspect.isclass(thing) and issubclass(thing, Exception)


def doc(thing: Any) -> str:
    text = prose(inspect.cleandoc(thing.__doc__ or ""))
    return re.sub(r"\bdocs/([\w/-]+\.md)", r"[\1](../../\1)", text)


def summary(text: str) -> str:
    return re.split(r"(?<=\.)\s", text)[0]


def methods_of(kind: type) -> dict[str, Any]:
    """The functions behind the methods and properties that our source defines."""
    found = {}
    for base in filter(is_ours, reversed(kind.__mro__)):
        body = definition(base).body
        for name in [*(node.name for node in body if isinstance(node, Function)), *assignments(body)]:
            value = vars(base).get(name)
            if inspect.isfunction(function := inspect.unwrap(getattr(value, "fget", getattr(value, "func", value)))):
                found[name] = function
    return found


def blocking_twin(name: str, kind: type) -> type | None:
    """The class of ``logeion`` that does the work of this class of ``logeion.aio``."""
    twin = offered("logeion").get("Consumer" if name == "Subscriber" else name)
    return twin if twin is not kind and offered("logeion.aio").get(name) is kind else None


def is_alike(method: Any, other: Any) -> bool:
    """Whether the reference would say the same of both, apart from ``async``."""
    return other is not None and (doc(method), signature("", method)) == (doc(other), signature("", other))


class Api:
    def __init__(self) -> None:
        self.links: dict[Any, str] = {}
        self.mentioned: list[type] = []
        for module, (page, _) in PAGES.items():
            for name, thing in offered(module).items():
                if is_ours(thing):
                    self.links.setdefault(thing, page + anchor(self.heading(name, thing)))

    @staticmethod
    def heading(name: str, thing: object) -> str:
        """The word keeps the anchors of ``Broker`` and ``broker`` apart."""
        return f"{'class ' if inspect.isclass(thing) else ''}{name}"

    def pages(self) -> Iterator[tuple[str, list[str]]]:
        for module, (page, title) in PAGES.items():
            yield page, [f"# {title}: `{module}`", *self.module(module, page)]
        # The list grows while its classes are described.
        types = sorted(list(self.of_class(kind.__name__, kind, imported=True)) for kind in self.mentioned)
        intro = "The classes that calls return or take, beside those that the public modules offer by name."
        yield "types.md", ["# Result and argument types", intro, *(block for blocks in types for block in blocks)]

    def module(self, module: str, page: str) -> Iterator[str]:
        names = offered(module)
        yield doc(sys.modules[module])
        if module == "logeion.testing":
            yield from fixtures()
        linked = {name: thing for name, thing in names.items() if is_ours(thing) and thing not in ERRORS.values()}
        yield "## Names"
        own = {n: thing for n, thing in linked.items() if self.links[thing] == page + anchor(self.heading(n, thing))}
        errors = [name for name, thing in own.items() if is_error(thing)]
        listed = [name for name, thing in names.items() if (name in own or not is_ours(thing)) and name not in errors]
        yield table(("name", "description"), (self.row(module, name, names[name]) for name in listed))
        if errors:
            yield "Errors: " + ", ".join(f"[`{name}`]({anchor(f'class {name}')})" for name in errors) + "."
        if others := [f"[`{name}`]({self.links[thing]})" for name, thing in linked.items() if name not in own]:
            yield f"Described elsewhere: {', '.join(others)}."
        for name, thing in sorted(own.items(), key=lambda item: (is_error(item[1]), inspect.isclass(item[1]))):
            if inspect.isclass(thing):
                yield from self.of_class(name, thing)
            else:
                yield f"## `{name}`"
                yield from self.function(name, inspect.unwrap(thing))
        if module == "logeion.errors":
            yield from protocol_errors()

    def row(self, module: str, name: str, thing: Any) -> tuple[str, str]:
        if not is_ours(thing):
            home = "logeion.wire.error_base" if thing is ERRORS else module
            return code(name), inline(assignments(tree(home).body)[name].doc)
        return f"[`{name}`]({anchor(self.heading(name, thing))})", summary(doc(thing))

    def of_class(self, name: str, kind: type, *, imported: bool = False) -> Iterator[str]:
        bases = list(filter(is_ours, kind.__mro__))
        own = {n: field for n, field in fields(kind).items() if not field.doc.startswith(INTERNAL)}
        private = {base.__name__ for base in bases[1:]}
        node = definition(kind)
        methods = methods_of(kind)
        yield f"## class `{name}`"
        yield doc(kind)
        facts = {
            "Module": [kind.__module__] * imported,
            "Base": [base.__name__ for base in bases[1:] if base in self.links][:1]
            or [text for text in map(ast.unparse, node.bases) if text.partition("[")[0].split(".")[-1] not in private],
            "Type parameters": [parameter.name for parameter in node.type_params],
            "Members": list(getattr(kind, "__members__", ())),
            "Supports": [syntax for method, syntax in SYNTAX.items() if method in methods],
        }
        yield " ".join(f"{title}: {', '.join(map(code, items))}." for title, items in facts.items() if items)
        if "__init__" in methods and not is_error(kind) and not is_internal(methods["__init__"]):
            yield from self.function(name, methods["__init__"])
        rows = [(code(n), code(field.type), code(field.default), inline(field.doc)) for n, field in own.items()]
        yield table(("attribute", "type", "default", "description"), rows)
        yield self.see(kind, " ".join(field.type for field in own.values()), follow=imported)
        public = {n: value for n, value in sorted(methods.items()) if n == "__call__" or not n.startswith("_")}
        public = {n: value for n, value in public.items() if not is_internal(value)}
        for base in bases[1:]:
            if self.links.get(base, "").partition("#")[0] == self.links[kind].partition("#")[0]:
                same = [n for n, value in public.items() if methods_of(base).get(n) is value]
                public = {n: value for n, value in public.items() if n not in same}
                if same:
                    yield f"Inherited from [`{base.__name__}`]({self.links[base]}): {', '.join(map(code, same))}."
        twin = blocking_twin(name, kind)
        alike = {n: value for n, value in public.items() if twin and is_alike(value, methods_of(twin).get(n))}
        for remark, waits in ((", but with `await`", True), ("", False)):
            if same := [code(n) for n, value in alike.items() if inspect.iscoroutinefunction(value) == waits]:
                yield f"As in the blocking [`{twin.__name__}`]({self.links[twin]}){remark}: {', '.join(same)}."
        for method, value in public.items():
            if method not in alike:
                yield f"### `{name}.{method}`"
                yield from self.function(method, value)

    def function(self, name: str, function: Any) -> Iterator[str]:
        node = definition(function)
        keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
        head = name if node.name == "__init__" else f"{keyword} {name}"
        marks = [mark for mark in map(ast.unparse, node.decorator_list) if mark != "with_argument_checks"]
        lines = [*(f"@{mark}" for mark in marks), signature(head, function)]
        yield fenced("\n".join(lines))
        yield doc(function)
        yield self.see(function, lines[-1], follow=node.name != "__init__")

    def see(self, owner: Any, text: str, *, follow: bool = True) -> str:
        """Links to the classes that this text of a signature mentions."""
        found = []
        for name in dict.fromkeys(re.findall(r"\b[A-Z]\w+", text)):
            kind = vars(sys.modules[owner.__module__]).get(name)
            if not is_ours(kind) or owner.__qualname__.split(".")[0] == name:
                continue
            if is_typeddict(kind) and name.endswith("Settings"):
                self.links[kind] = "../client-options.md"
            elif follow and kind not in self.links and kind is not Struct:
                self.links[kind] = "types.md" + anchor(self.heading(kind.__name__, kind))
                self.mentioned.append(kind)
            if kind in self.links:
                found.append(f"[`{name}`]({self.links[kind]})")
        return f"See {', '.join(found)}." if found else ""


def fixtures() -> Iterator[str]:
    rows = []
    for node in ast.walk(tree(plugin.__name__)):
        if isinstance(node, Function) and node.name[0] != "_" and "fixture" in ast.unparse(node.decorator_list):
            scope = "session" if "session" in ast.unparse(node.decorator_list) else "function"
            value = ast.unparse(getattr(node.returns, "slice", node.returns))
            rows.append((code(node.name), scope, code(value), inline(ast.get_docstring(node) or "")))
    yield "## Fixtures"
    yield table(("fixture", "scope", "value", "description"), rows)


def protocol_errors() -> Iterator[str]:
    rows = [
        (
            f"`{kind.__name__}` ({number}, `{kind.name}`)",
            "yes" if kind.retriable else "no",
            doc(kind),
            inline(kind.hint),
        )
        for number, kind in sorted(ERRORS.items())
    ]
    yield "## Protocol errors"
    yield "Each error code of Kafka's protocol has a subclass of `KafkaError`."
    yield table(("class and code", "retriable", "description", "what to do"), rows)
