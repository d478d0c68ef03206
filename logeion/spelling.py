"""Values as people type them: paths with ``~``, names, and Kafka's lists of KEY=VALUE."""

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


# Persian, Indic and East Asian text, and emoji, have these between their other characters.
_PART_OF_A_SCRIPT = re.compile("(?<=[^\\x00-\\x7f])[\u200c\u200d\u3000](?=[^\\x00-\\x7f])")


def has_unseen_characters(name: str) -> bool:
    """Whether the name has a space at an end, or a character that does not show, as pasted text often does."""
    return name != name.strip() or not _PART_OF_A_SCRIPT.sub("", name).isprintable()


def check_typed_name(noun: str, name: str) -> None:
    """Raises ValueError if something new would get a name that only looks like the one that is meant."""
    if has_unseen_characters(name):
        raise ValueError(f"the {noun} {name!r} has a space at an end, or an invisible character: type it without")


def show_name(name: str) -> str:
    """The name for a list. It is quoted and escaped if it would look like another name."""
    # A principal's name begins behind its type.
    return repr(name) if has_unseen_characters(name) or name.startswith("User: ") else name
