"""House rules that a machine can check, so that nobody has to remember them."""

from __future__ import annotations

import ast
import gc
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from importlib.util import resolve_name
from os.path import commonpath
from pathlib import Path

import pytest

from logeion import builds
from tests.mac.sitecustomize import MISSING

pytestmark = pytest.mark.second_tier

ROOT = Path(__file__).resolve().parent.parent
PRODUCT = ("actors", "client", "logeion")

# Where a broad catch is the design: it logs once and ends the process, the command or the one request. In the client,
# what the program's own callbacks and partitioners raise is theirs alone, and a defect fails the batch it is about.
MAY_CATCH_ALL = re.compile(
    r"actors/(runtime/(shell|actor_process|loop/(actor_scope|shared_threads|turns))|tree/supervisor)\.py|"
    r"logeion/cli/(main|node/up)\.py"
    r"|logeion/builds/__init__\.py"  # compiled code that cannot be loaded leaves the plain build
    r"|logeion/runner/process\.py"
    r"|actors/gateway/port/authentication\.py"  # one client's handshake does not end the Gateway
    r"|actors/gateway/port/throttle\.py"  # passes every error on to the handler that it times
    r"|logeion/streams/(machine|cluster/tails)\.py"  # on_error decides about what a handler or a class raises
    r"|actors/mirror/(job|local)\.py"  # one mirror's failure does not end the others
    r"|client/(queues/attempts|letters/reasons)\.py"  # a job's failure does not end its worker
    r"|client/consumer/look_ahead\.py"  # a later record's error is raised when the program reaches that record
    r"|client/frames/rows\.py"  # the error of the earliest record is raised, whichever column has met it
    r"|client/database/sql\.py"  # one record's on_commit hook does not drop those of the others
    r"|logeion/otel/spans\.py"  # what a sampler or a span processor raises must not reach a record
    r"|logeion/cli/kit/user_code\.py"  # imports a module of the user's program
    r"|client/(net/authentication|producer/(deliveries|sender)|blocking/(producer|log_relay|handler_threads))\.py"
)


@cache
def sources() -> tuple[Path, ...]:
    """Python files git knows or would know, without what lies behind the two room links."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.py"],
        cwd=ROOT,
        check=True,
        capture_output=True,
        text=True,
    )
    names = sorted(set(listed.stdout.split("\0")) - {""})
    return tuple(Path(name) for name in names if (ROOT / name).is_file())


@cache
def text_of(path: Path) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(text_of(path), str(path))


def in_product(path: Path) -> bool:
    return path.parts[0] in PRODUCT


@cache
def nodes(path: Path) -> tuple[ast.AST, ...]:
    return tuple(ast.walk(tree_of(path)))


@pytest.fixture(scope="module", autouse=True)
def _cached_trees() -> Iterator[None]:
    """The garbage collector would walk the millions of cached nodes again and again."""
    gc.disable()
    yield
    nodes.cache_clear()
    tree_of.cache_clear()
    gc.enable()


def test_nothing_is_left_for_later() -> None:
    marks = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b")  # tidy: the rule itself
    left = [
        f"{path}:{number}: {line.strip()}"
        for path in sources()
        for number, line in enumerate(text_of(path).splitlines(), 1)
        if marks.search(line) and "# tidy:" not in line
    ]
    assert left == []


def test_no_variable_is_named_one() -> None:
    named = [
        f"{path}:{node.lineno}"
        for path in sources()
        for node in nodes(path)
        if (isinstance(node, ast.Name) and node.id == "one") or (isinstance(node, ast.arg) and node.arg == "one")
    ]
    assert named == []


def test_compiled_code_catches_no_type_error() -> None:
    """A failed type check raises one. The wire codec guards its generated encoders, and names the error."""
    catching = set()
    for module in builds.compiled_module_names():
        found = nodes(Path(module.replace(".", "/") + ".py"))
        raised = {node.func for node in found if isinstance(node, ast.Call)}
        if any(isinstance(node, ast.Name) and node.id == "TypeError" and node not in raised for node in found):
            catching.add(module)
    assert catching == {"logeion.wire.codec"}


def test_no_method_of_the_product_only_says_that_it_is_not_written() -> None:
    unwritten = [
        f"{path}:{node.lineno}"
        for path in sources()
        if in_product(path)
        for node in nodes(path)
        if isinstance(node, ast.Raise) and node.exc is not None and "NotImplementedError" in ast.unparse(node.exc)
    ]
    assert unwritten == []


def test_tests_wait_for_conditions_and_never_for_luck() -> None:
    """A sleep belongs in a loop that looks at a condition again; one in straight-line code hopes.

    What must not happen can only be given time not to: such a sleep says so. How long a fault lasts is not luck either;
    those who commit faults and make load are no tests.
    """
    lucky = []
    for path in sources():
        if path.parts[0] != "tests" or not path.name.startswith(("test_", "conftest")):
            continue
        polling = {
            id(inner)
            for loop in nodes(path)
            if isinstance(loop, ast.While | ast.For | ast.AsyncFor)
            for inner in ast.walk(loop)
        }
        for node in nodes(path):
            if not isinstance(node, ast.Call) or id(node) in polling:
                continue
            sleeps = ast.unparse(node.func) in ("time.sleep", "asyncio.sleep", "sleep")
            sleeps = sleeps and ast.unparse(node.args[0]) != "0"
            if sleeps and "# nothing may happen" not in text_of(path).splitlines()[node.lineno - 1]:
                lucky.append(f"{path}:{node.lineno}")
    assert lucky == []


def test_only_the_shell_catches_everything() -> None:
    broad = [
        f"{path}:{node.lineno}"
        for path in sources()
        if in_product(path) and not MAY_CATCH_ALL.match(str(path))
        for node in nodes(path)
        if isinstance(node, ast.ExceptHandler)
        and (node.type is None or ast.unparse(node.type) in ("Exception", "BaseException"))
        and not any(isinstance(inner, ast.Raise) and inner.exc is None for inner in ast.walk(node))
    ]
    assert broad == []


def test_the_parts_of_a_log_assign_only_their_own_attributes() -> None:
    """Each rule about a log's state has one keeper: ``Log``, ``Segments``, ``Durability`` or ``Snapshots``."""
    foreign = [
        f"{path}:{node.lineno}: {ast.unparse(target)}"
        for path in sources()
        if path.parts[:2] == ("logeion", "log")
        for node in nodes(path)
        if isinstance(node, ast.Assign | ast.AugAssign | ast.AnnAssign)
        for target in (node.targets if isinstance(node, ast.Assign) else [node.target])
        if re.match(r"(log|self\.(segment_files|durability|snapshots))\.", ast.unparse(target))
    ]
    assert foreign == []


def test_only_the_node_state_assigns_its_fields() -> None:
    foreign = [
        f"{path}:{node.lineno}"
        for path in sources()
        if path.parts[:2] == ("actors", "node")
        for node in nodes(path)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if re.search(r"(state|machine)$", ast.unparse(node.value))
    ]
    assert foreign == []


# Who may start tasks and timers, and take a lane's messages, without ``Component``.
BASE = ("actors/component.py", "actors/lanes/", "actors/runtime/")
# These are on the hot path. They are compiled, or hold a compiled leader's lanes, and so cannot inherit from the base.
WITHOUT_BASE = {
    "actors/gateway/port/connection.py": {"create_task"},  # a handler's failure ends only its connection
    "actors/gateway/records/links.py": {"on_message"},
    "actors/partition/early.py": {"on_message"},
    "actors/partition/feeder.py": {"call_later"},
    "actors/partition/leader.py": {"call_later", "on_message"},
    "actors/replica/follower.py": {"on_message"},
    "actors/storage/commits.py": {"call_later"},
    "actors/storage/journal_syncs.py": {"call_at"},
    "actors/storage/room.py": {"call_later"},
    "actors/storage/upkeep.py": {"call_later"},
}


def test_actors_get_their_tasks_timers_and_messages_from_the_base() -> None:
    found: dict[str, set[str]] = {}
    for path in sources():
        if path.parts[0] == "actors" and not str(path).startswith(BASE):
            for node in nodes(path):
                if isinstance(node, ast.Attribute) and (
                    node.attr in ("create_task", "ensure_future", "call_later", "call_at")
                    or (node.attr == "on_message" and isinstance(node.ctx, ast.Store))
                ):
                    found.setdefault(str(path), set()).add(node.attr)
    assert found == WITHOUT_BASE


# These take asyncio's running loop, unless they are given one.
TAKES_THE_LOOP = r"asyncio\.(get_running_loop|get_event_loop|Future|Task|ensure_future|wrap_future|gather|shield)"


def test_in_a_worker_only_coroutines_take_the_running_loop() -> None:
    """In a plain callback it is the worker's loop, whose callbacks would outlive the actor."""
    found = {
        f"{path}:{getattr(function, 'name', 'lambda')}"
        for path in sources()
        if path.parts[0] == "actors" and path.parts[1] not in ("gateway", "node")
        for function in nodes(path)
        if isinstance(function, ast.FunctionDef | ast.Lambda)
        for call in ast.walk(function)
        if isinstance(call, ast.Call) and re.fullmatch(TAKES_THE_LOOP, ast.unparse(call.func))
        if not any(keyword.arg == "loop" for keyword in call.keywords)
    }
    # Only coroutines call these.
    assert found == {"actors/lanes/lookups.py:verify_peer_node", "actors/mirror/copier.py:__init__"}


def imports_of(path: Path) -> set[str]:
    """The dotted names that this file imports."""
    found = set()
    for node in nodes(path):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            module = resolve_name("." * node.level + (node.module or ""), ".".join(path.parent.parts))
            found |= {f"{module}.{alias.name}" for alias in node.names}
    return found


@pytest.mark.parametrize(
    ("folder", "allowed"),
    [
        ("tests/harness", "tests.harness tests.checker"),
        ("bench", "tests.harness bench"),
        ("bench/harness", "tests.harness bench.harness"),
        ("bench/loads", "tests.harness bench.harness bench.loads"),
        ("bench/micro", "tests.harness bench.harness bench.loads bench.micro"),
        ("bench/width/programs", "bench.width.programs"),
    ],
)
def test_benchmarks_and_the_harness_import_only_what_lies_below_them(folder: str, allowed: str) -> None:
    below = tuple(f"{package}." for package in allowed.split())
    foreign = [
        f"{path}: {name}"
        for path in sources()
        if path.is_relative_to(folder)
        for name in imports_of(path)
        if name.startswith(("tests.", "bench.")) and not name.startswith(below)
    ]
    assert foreign == []


@pytest.mark.parametrize("root", ["tests", "bench"])
def test_folders_form_no_circle_of_imports(root: str) -> None:
    """import-linter says the same of the source. Modules of one folder may import each other."""
    order = TopologicalSorter[Path]()
    for path in (path for path in sources() if path.is_relative_to(root)):
        for name in (name for name in imports_of(path) if name.startswith(f"{root}.")):
            here, there = path.with_suffix(""), Path(*name.split("."))
            depth = len(Path(commonpath([here, there])).parts) + 1
            importer, imported = Path(*here.parts[:depth]), Path(*there.parts[:depth])
            if (ROOT / importer).is_dir() or (ROOT / imported).is_dir():
                order.add(importer, imported)
    order.prepare()


@pytest.mark.parametrize("root", ["actors", "logeion/streams"])
def test_modules_form_no_import_cycle_not_even_for_type_checks(root: str) -> None:
    modules = {".".join(path.with_suffix("").parts): path for path in sources() if path.is_relative_to(root)}
    order = TopologicalSorter[str]()
    for module, path in modules.items():
        for name in imports_of(path):
            order.add(module, *modules.keys() & {name, name.rpartition(".")[0]})
    order.prepare()


# What a pure module cannot have: input and output, threads, chance and the time of day.
IMPURE = {
    "socket",
    "asyncio",
    "time",
    "random",
    "os",
    "threading",
    "secrets",
    "subprocess",
    "select",
    "selectors",
}


def says_pure(path: Path) -> bool:
    return re.search(r"\bPure[.:]", ast.get_docstring(tree_of(path)) or "") is not None


def test_pure_modules_import_no_input_output_clock_or_chance() -> None:
    pure = [path for path in sources() if in_product(path) and (path.name == "machine.py" or says_pure(path))]
    assert len(pure) > 60
    impure = []
    for path in pure:
        for node in nodes(path):
            names: list[str] = []
            if isinstance(node, ast.Import):
                names = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and node.level == 0 and node.module:
                names = [node.module]
            elif isinstance(node, ast.Attribute) and ast.unparse(node) in ("datetime.now", "datetime.today"):
                names = ["time"]
            impure += [f"{path}:{node.lineno}: {name}" for name in names if name.split(".")[0] in IMPURE]
    assert impure == []


LINUX = Path("logeion/host/linux.py")
# Libraries that do on Linux alone what they are used for.
ONLY_IN_HOST = {"ctypes", "setproctitle"}
# The client may not import ``host``. This module calls only what each C library has, and falls back without it.
PORTABLE_USES = {(Path("client/process_end.py"), "ctypes")}


def test_only_one_module_uses_what_only_linux_has() -> None:
    absent = {f"{module.__name__}.{name}" for module, names in MISSING.items() for name in names.split()}
    absent |= {"select.epoll"}
    used = []
    for path in sources():
        if not in_product(path) or path == LINUX:
            continue
        for node in nodes(path):
            names: list[str] = []
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
                names = [f"{node.value.id}.{node.attr}"]
            elif isinstance(node, ast.ImportFrom) and node.level == 0:
                names = [f"{node.module}.{alias.name}" for alias in node.names]
            found = [name for name in names if name in absent]
            if isinstance(node, ast.Import | ast.ImportFrom) and path.parent != LINUX.parent:
                modules = [node.module] if isinstance(node, ast.ImportFrom) else [alias.name for alias in node.names]
                found += [str(module) for module in modules if module in ONLY_IN_HOST]
            if isinstance(node, ast.Constant) and str(node.value).startswith(("/proc/", "/sys/")):
                found.append(str(node.value))
            used += [f"{path}:{node.lineno}: {name}" for name in found if (path, name) not in PORTABLE_USES]
    assert used == []


@pytest.mark.parametrize("room", ["actors", "client"])
def test_a_room_refuses_to_be_imported_by_its_folder_name(room: str) -> None:
    done = subprocess.run([sys.executable, "-c", f"import {room}"], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 1
    assert f"import logeion.{room}" in done.stderr
