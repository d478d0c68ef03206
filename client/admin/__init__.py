from __future__ import annotations

import importlib


def __getattr__(name: str) -> object:
    """Pickles of release 0.2.0 name two classes here; see ``logeion.client``."""
    if name not in ("ClusterInfo", "ConfigValue"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"{__name__}.admin"), name)
