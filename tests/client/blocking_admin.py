"""Generates the operations of the blocking Admin from those of the asyncio Admin: `make blocking-admin`.

The result is source code, because type checkers and editors do not see methods that are made at run time.
"""

from __future__ import annotations

import ast
import inspect
import subprocess
import sys
from pathlib import Path

from logeion.client.letters.admin import Admin

FILE = Path(__file__).parents[2] / "client/blocking/admin.py"
MARKER = "    # `make blocking-admin` generates the rest of this file from the asyncio Admin.\n"
ONLY_ASYNCIO = {"call", "losses", "acknowledge_losses"}


def generated() -> str:
    text = FILE.read_text().partition(MARKER)[0] + MARKER
    for base in Admin.__mro__[:-1]:
        source = inspect.getsource(base)
        for method in ast.iter_child_nodes(ast.parse(source).body[0]):
            is_operation = isinstance(method, ast.AsyncFunctionDef) and not method.name.startswith("_")
            if is_operation and method.name not in {"close", *ONLY_ASYNCIO}:
                text += _blocking(method, source.splitlines())
    formatter = [sys.executable, "-m", "ruff", "format", "--stdin-filename", str(FILE)]
    return subprocess.check_output(formatter, input=text, encoding="utf-8")


def _blocking(method: ast.AsyncFunctionDef, lines: list[str]) -> str:
    assert ast.get_docstring(method) and method.returns, f"Admin.{method.name} needs a docstring and a return type"
    head = "\n".join(lines[method.lineno - 1 : method.body[0].end_lineno]).replace("async def", "def", 1)
    parameters = inspect.signature(getattr(Admin, method.name)).parameters.values()
    forms = {"KEYWORD_ONLY": "{0}={0}", "VAR_POSITIONAL": "*{0}", "VAR_KEYWORD": "**{0}"}
    _, *arguments = (forms.get(parameter.kind.name, "{0}").format(parameter.name) for parameter in parameters)
    returns = "" if ast.unparse(method.returns) == "None" else "return "
    return f"\n{head}\n        {returns}self._run(self._core.{method.name}({', '.join(arguments)}))\n"


if __name__ == "__main__":
    FILE.write_text(generated())
