"""Follows pages as a new user would, in a sandbox: with an empty home folder, a fresh clone, and the default ports.

The arguments are the pages; `A+B` continues page A with B. The README's installation comes first.
With `--git`, `--zip` or `--wheel` before them, it installs from a git URL, a ZIP of the source, or a wheel.
`--file=PATH` installs a file that is already built.
Prints all that the user would see.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

from tests.cli.terminals import Session
from tests.harness.cluster import PATIENT
from tests.harness.hosts import sandbox
from tests.harness.polling import until
from tests.harness.tools import ROOT
from tests.manual import pages
from tests.manual.downloads import TRINO, WHEELS

INSTALL = pages.Command("pip install .", "")
# These commands change nothing, and show a state that takes a moment to come about. So they are polled.
ONLY_LOOKS = re.compile(
    r"logeion (shell <<< '?)?(tree|consume|topic describe|cluster health$|group (lag|members|letters))\b"
)
COMMAND_S, STATE_S = 300, 60


class Reader:
    def __init__(self, home: Path) -> None:
        self.running: list[Session] = []
        self.may_log_errors = False
        self.saved_environment = home / "environment"
        (home / "bin").mkdir()
        (home / "bin/python3").symlink_to(Path(sys.executable).resolve())
        self.environment = {
            "HOME": str(home),
            "PWD": str(clone(home / "logeion")),
            "TMPDIR": str(home),
            "PATH": f"{home}/bin:{TRINO.parent}:/usr/bin:/bin",
            "LANG": "C.UTF-8",
            "LOGEION_NODE__GATEWAYS": "1",  # the same processes on every machine
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(WHEELS),
            "PIP_COMPILE": "0",
            "PIP_QUIET": "1",
        }

    def follow(self, steps: Iterable[pages.Step]) -> None:
        for step in steps:
            match step:
                case pages.File():
                    self.write(step)
                case pages.Command() if step.line.endswith("# keeps running"):
                    self.running.append(self.terminal(step.line))
                    self.wait_for(step.output, self.running[-1:])
                case pages.Command():
                    self.check(step)
                case pages.LaterOutput():
                    self.wait_for(step.output, self.running)
                case pages.CtrlC():
                    self.stop_newest()
        while self.running:
            self.stop_newest()

    def write(self, file: pages.File) -> None:
        path = Path(self.environment["PWD"], file.name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text((path.read_text() if file.append else "") + file.text)

    def terminal(self, script: str) -> Session:
        print("$", script.splitlines()[0])
        # The pages show leaders and epochs, which would change if a busy machine got a node fenced.
        timeouts = PATIENT if script.startswith("logeion up") else {}
        variables = [f"{name}={value}" for name, value in (self.environment | timeouts).items()]
        command = ["env", "-i", "TERM=xterm", "COLUMNS=120", *variables, "bash", "-c", script]
        return Session(command=command, cwd=Path(self.environment["PWD"]))

    def check(self, command: pages.Command) -> None:
        complaint = f"`{command.line}` should succeed and print:\n{command.output}"
        if ONLY_LOOKS.match(command.line):
            until(lambda: self.works(command), STATE_S, complaint, pause_s=1)
        else:
            assert self.works(command), complaint

    def works(self, command: pages.Command) -> bool:
        """Runs the command to its end. Its variables and its folder stay for the next one, as in a shell."""
        is_pip = command.line.startswith("pip install ")
        session = self.terminal(f"{command.line}\n[ $? = 0 ] && env -0 > {self.saved_environment}")
        try:
            until(lambda: self.has_ended(session), COMMAND_S, "the command's end")
        finally:
            print(screen := session.shown)
            session.close()
        if session.process.returncode:
            return False
        self.environment = dict(pair.split("=", 1) for pair in self.saved_environment.read_text().split("\0")[:-1])
        return is_pip or pages.is_all_of(command.output, screen)

    def wait_for(self, output: str, sessions: list[Session]) -> None:
        def is_shown() -> bool:
            self.watch()
            return any(pages.is_part_of(output, session.shown) for session in sessions)

        until(is_shown, COMMAND_S, output, pause_s=0.1)

    def stop_newest(self) -> None:
        self.watch()
        session = self.running.pop()
        os.killpg(session.process.pid, signal.SIGINT)
        try:
            until(lambda: self.has_ended(session), STATE_S, "the end after Ctrl-C")
        finally:
            print(screen := session.shown)
            session.close()
        assert session.process.returncode in (0, 128 + signal.SIGINT), f"exit code {session.process.returncode}"
        assert self.may_log_errors or "Traceback" not in screen

    def has_ended(self, session: Session) -> bool:
        self.watch()
        _ = session.shown
        return session.process.poll() is not None

    def watch(self) -> None:
        """Reads the other terminals, because a full terminal would block its program."""
        for session in self.running:
            screen = session.shown
            assert session.process.poll() is None, f"this command should keep running:\n{screen}"


def clone(folder: Path) -> Path:
    """A copy of the files that git knows or would add, with their uncommitted changes."""
    for name in sandbox.run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")[:-1]:
        if (ROOT / name).exists():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name, follow_symlinks=False)
    return folder


def installation(source: str, folder: Path) -> list[pages.Command]:
    """The commands that replace `pip install .`. The last one runs outside the clone."""
    commit = "git init -q -b main && git add . && git -c user.name=reader -c user.email=reader@localhost commit -qm all"
    source, _, path = source.partition("=")
    lines = {
        "--file": ["cd ~/hello", f"pip install {shlex.quote(path)}"],
        "--git": [commit, "cd ~/hello", f"pip install git+{folder.as_uri()}"],
        "--zip": [commit, "git archive --prefix=logeion/ -o ~/main.zip HEAD", "cd ~/hello", "pip install ~/main.zip"],
        "--wheel": ["pip wheel --no-deps --wheel-dir ~ .", "cd ~/hello", "pip install ~/logeion-*.whl"],
    }
    return [pages.Command(line, "") for line in lines[source]]


def main(*names: str) -> None:
    home = sandbox.prepare()
    sandbox.run("ip", "link", "set", "lo", "up")
    sandbox.run("mount", "-t", "tmpfs", "-o", "mode=700", "home", home)
    reader = Reader(home)
    readme = list(pages.steps((ROOT / "README.md").read_text()))
    installed = readme.index(INSTALL) + 1
    install = [INSTALL]
    if names[0].startswith("--"):
        install, names = installation(names[0], home / "logeion"), names[1:]
    try:
        reader.follow([*readme[: installed - 1], *install])
        # From here on, only the wheel that pip has built can be imported.
        shutil.rmtree(home / "logeion")
        for name in names:
            reader.environment["PWD"] = tempfile.mkdtemp(dir=home)
            reader.may_log_errors = name.endswith(("_outage.md", "service.md"))
            text = "".join((ROOT / part).read_text() for part in name.split("+"))
            reader.follow(readme[installed:] if name == "README.md" else pages.steps(text))
    finally:
        for session in reader.running:
            print(session.shown)


if __name__ == "__main__":
    main(*sys.argv[1:])
