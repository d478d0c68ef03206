"""Has mypyc write the C files. ``compiler`` runs this module in its copy of the sources, and reads extensions.json."""

from __future__ import annotations

import gc
import importlib.util
import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

from logeion import builds

# What is not in the copy has the type Any. Only errors in compiled modules count: `make check` sees to the others.
_CONFIG = """
[mypy]
plugins = logeion.builds.translation
no_site_packages = True
ignore_missing_imports = True
ignore_errors = True

[mypy-{modules}]
ignore_errors = False
"""
# How mypyc keeps a freed generator or closure for reuse: it fills the class's slot, and then clears the attributes.
_KEPT = re.compile(r"if \((\w+_free_instance) == NULL\) \{\s+\1 = self;(.*?)return;", re.DOTALL)


def plugin(version: str) -> type:
    """Refuses a Struct in a compiled module. mypyc would silently drop its keywords and change its annotations."""
    from mypy.plugin import Plugin

    compiled = builds.compiled_module_names()

    def reject_compiled_struct(context: Any) -> None:
        if context.cls.info.module_name in compiled:
            context.api.fail(f"the Struct {context.cls.name} must be in a module that is not compiled", context.cls)

    class Structs(Plugin):  # type: ignore[misc]
        def get_base_class_hook(self, fullname: str) -> Callable[[Any], None] | None:
            symbol = self.lookup_fully_qualified(fullname)
            bases = getattr(symbol and symbol.node, "mro", ())
            return reject_compiled_struct if any(base.fullname == "msgspec.Struct" for base in bases) else None

    return Structs


def patch_to_clear_freed_objects(source: str) -> str:
    """This C file, changed so that a freed object is cleared before it is offered for reuse.

    Clearing may run other code, such as the end of a dropped generator's ``with``. Another thread could then take the
    object, and would lose its attributes while it uses them.
    """
    changed, count = _KEPT.subn(r"if (\1 == NULL) {\2if (\1 == NULL) { \1 = self; return; }", source)
    if count != source.count("_free_instance = self;"):
        raise builds.BuildError("mypyc reuses freed objects in an unknown way")
    return changed


def patch_c_files(directory: Path) -> None:
    """Apply ``patch_to_clear_freed_objects``. Some compiled modules have generators, so a file must change."""
    patched = False
    for path in directory.rglob("__native*.c"):
        source = path.read_text(encoding="utf-8")
        if (changed := patch_to_clear_freed_objects(source)) != source:
            path.write_text(changed, encoding="utf-8")
            patched = True
    if not patched:
        raise builds.BuildError("mypyc's reuse of freed objects was not found: adapt clear_before_reuse to this mypy")


def main() -> None:
    gc.disable()  # this process frees little before its end
    from mypyc.build import mypycify

    # mypyc sees no installed package, so none can change the result.
    msgspec = importlib.util.find_spec("msgspec")
    shutil.copytree(Path(str(msgspec and msgspec.origin)).parent, "msgspec")
    modules = builds.compiled_module_names()
    Path("mypy.ini").write_text(_CONFIG.format(modules=",".join(modules)))
    files = [module.replace(".", "/") + ".py" for module in modules]
    group = builds.LIBRARY.removesuffix("__mypyc")
    extensions = mypycify(["--config-file=mypy.ini", *files], multi_file=True, group_name=group, target_dir="c")
    patch_c_files(Path("c"))
    sources = {extension.name: extension.sources for extension in extensions}
    includes = [*extensions[0].include_dirs, f"c/logeion/{builds.FOLDER}"]
    Path("extensions.json").write_text(json.dumps({"sources": sources, "includes": includes}))


if __name__ == "__main__":
    main()
