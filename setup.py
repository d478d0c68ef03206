"""Adds the compiled hot path to the wheel, where it can be built. All else is in setup.cfg."""

import shutil
import sys
from pathlib import Path

from setuptools import setup
from setuptools.command.bdist_wheel import bdist_wheel

sys.path.insert(0, str(Path(__file__).absolute().parent))

from logeion import builds
from logeion.builds import compiler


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
        self.run_command("build")
        if not builds.flaw():  # the result of `make compile` is up to date
            shutil.copytree(builds.PACKAGE / builds.FOLDER, package / builds.FOLDER)
        build = compiler.build(package)
        print("build:", build)
        if build.name == "compiled":
            self.root_is_pure = False
            self.distribution.has_ext_modules = lambda: True
        else:
            compiler.mark_plain(package, build.reason)
        super().run()


try:
    setup(cmdclass={"bdist_wheel": Wheel}, setup_requires=[] if compiler.obstacle() else list(compiler.TOOLS))
except builds.BuildError as error:
    sys.exit(f"error: {error}")
