"""Values as people type them: paths with ``~``, and Kafka's lists of KEY=VALUE."""

from __future__ import annotations

import os
import re


def expand_home(path: str | os.PathLike[str]) -> str:
    """The path with ``~`` or ``~user`` replaced. Raises ValueError if that home folder is unknown.

    A path that exists as it is written stays: earlier releases kept a node's data in a folder named ``~``.
    """
    text = os.fsdecode(path)
    if not text.startswith("~") or os.path.lexists(text):
        return text
    found = os.path.expanduser(text)
    if found == text:
        raise ValueError(f"the home folder {text.partition('/')[0]} is unknown: write the full path")
    return found


def parse_key_value_pairs(text: str) -> dict[str, str]:
    """The pairs in ``KEY=VALUE,…``. A list may stand in brackets, as for kafka-configs. Raises ValueError.

    >>> parse_key_value_pairs("a=1, b=[x,y], c=x,y")
    {'a': '1', 'b': 'x,y', 'c': 'x,y'}
    """
    found = {}
    for pair in re.split(r"[,;\n](?=\s*[\w.-]+\s*=)", text.strip(", \t\r\n")):
        key, equals, value = (part.strip(", \t\r\n") for part in pair.partition("="))
        if not equals or not key:
            raise ValueError("write KEY=VALUE, with commas between several")
        found[key] = value[1:-1] if value.startswith("[") and value.endswith("]") else value
    return found
