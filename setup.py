"""Finds the packages and the description, and compiles if LOGEION_BUILD is `compiled`. All else is in setup.cfg."""

import re
import shutil
import sys
from pathlib import Path

from setuptools import find_packages, setup
from setuptools.command.bdist_wheel import bdist_wheel

# pip reads python_requires only after this file has run, and an older Python cannot parse the imports below.
if sys.version_info < (3, 14):  # noqa: UP036
    sys.exit(f"Logeion needs Python 3.14 or newer, but this is {sys.version.split()[0]}")

sys.path.insert(0, str(Path(__file__).absolute().parent))

from logeion import builds
from logeion.builds import compiler, support, tools


class Wheel(bdist_wheel):
    """Compiles what setuptools has collected. An editable installation does not come here."""

    def get_tag(self) -> tuple[str, str, str]:
        """A compiled wheel has all the source too, and runs plain elsewhere. So it also has the tag py3-none-any."""
        own = super().get_tag()
        return own if self.root_is_pure else (f"{own[0]}.py3", f"{own[1]}.none", f"any.{own[2]}")

    def run(self) -> None:
        package = Path(self.get_finalized_command("build").build_lib, "logeion").absolute()
        # setuptools would keep the files of an earlier build.
        shutil.rmtree(package, ignore_errors=True)
        if compiled:
            self.run_command("build")
            compiler.compile_package(package)
            self.root_is_pure = False
            self.distribution.has_ext_modules = lambda: True
        super().run()


def description() -> str:
    """The README for a package index, where relative links would be broken. Links keep their text, and images go."""
    readme = Path("README.md").read_text(encoding="utf-8")
    link = r"\[([^\]]*)\]\((?!https?:|#)[^)\s]+\)"
    return re.sub(rf"(?<!\w){link}", r"\1", re.sub(rf"!{link}\n*", "", readme))


# logeion/actors and logeion/client are symbolic links. pip unpacks a ZIP without links, and some clones have none.
unlinked = [name for name in ("actors", "client") if not Path("logeion", name).is_dir()]
beside = [f"logeion.{package}" for name in unlinked for package in find_packages(include=[name, f"{name}.*"])]

try:
    compiled = builds.requested_build() == "compiled"
    if compiled and (reason := support.why_cannot_compile()):
        raise builds.BuildError(reason)
    setup(
        long_description=description(),
        packages=[*find_packages(include=["logeion", "logeion.*"]), *beside],
        package_dir={f"logeion.{name}": name for name in unlinked},
        cmdclass={"bdist_wheel": Wheel},
        setup_requires=list(tools.TOOLS) if compiled else [],
    )
except builds.BuildError as error:
    sys.exit(f"error: {error}. Without {builds.VARIABLE}, the build is plain and needs no compiler.")
