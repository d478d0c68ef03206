"""Takes the user, password and query out of the addresses in a text, before we store or log it.

HTTP clients and database drivers put whole addresses into their errors. More people read a dead letter or a log than
may know a service's keys. An address ends at white space. Where it is malformed, more is left out rather than less.
"""

from __future__ import annotations

import contextlib
import logging
import re
import traceback

_WORD = re.compile(r"\S+")
_AFTER_SCHEME = re.compile(r"(://|:\\/\\/)")  # JSON may escape the slashes
_QUERY = re.compile(r"\?|[;#][\w.-]++=")  # JDBC has parameters after ";", and OAuth after "#"
_AUTHORITY = re.compile(r"[^/?#]*")
_HOST = re.compile(r"(?:\[[^\]]*+\]|[^:\[]*+)(?::\d*+)?")
# Without a scheme, ``name:text@host`` may be a principal or a mail address. A port, a path or MySQL's ``tcp(`` tells.
_BARE_USER = re.compile(r"(?<![\w.%+-])[\w.%+-]++:")
_BARE_HOST = re.compile(r"@[\w.-]++(?::\d|[/(?])")
_BARE_QUERY = re.compile(r"\?[\w.%\[\]-]++[=&]")
_PATHS_QUERY = re.compile(r"\?[\w%&=]")
# What the sentence around an address may add to its end.
_CLOSING = "'\")]}>,.;:"


def remove_address_secrets(text: str) -> str:
    """The text without the user, password and query of its addresses. Takes linear time."""
    return _WORD.sub(_clean_word, text) if _may_have_secrets(text) else text


def _may_have_secrets(text: str) -> bool:
    """Without a question mark, only an address with a scheme has parameters."""
    return "@" in text or "?" in text or ("=" in text and ("://" in text or ":\\/" in text))


def _clean_word(found: re.Match[str]) -> str:
    word = found[0]
    if not _may_have_secrets(word):
        return word
    kept: list[str] = []
    for number, part in enumerate(_AFTER_SCHEME.split(word)):
        if number:
            part = _remove_user(part)
            query_at = -1 if (query := _QUERY.search(part)) is None else query.start()
        else:
            part = _remove_bare_user(part)
            query_at = _find_bare_query(part)
        if query_at >= 0:  # a query may hold anything, also further addresses
            return "".join([*kept, part[:query_at], word[len(word.rstrip(_CLOSING)) :]])
        kept.append(part)
    return "".join(kept)


def _remove_user(rest: str) -> str:
    """``rest`` follows a scheme. A password may have characters that should have been escaped."""
    if (first_at := rest.find("@")) < 0:
        return rest
    if first_at > len(authority := _AUTHORITY.findall(rest[:first_at])[0]):
        if all(map(_HOST.fullmatch, authority.removesuffix("\\").split(","))):
            return rest  # the path or the query has the "@"
        if "?" in rest[:first_at]:
            return "?"  # nothing tells whether the password ends there, or the query goes on
    before_query = rest[first_at:].partition("?")[0]
    return rest[first_at + before_query.rfind("@") + 1 :]


def _remove_bare_user(part: str) -> str:
    if (host := _BARE_HOST.search(part)) is None or (user := _BARE_USER.search(part, 0, host.start())) is None:
        return part
    if 0 <= _find_bare_query(part) < host.start():
        return part  # all of it is in a query
    return part[: user.start()] + part[host.start() + 1 :]


def _find_bare_query(part: str) -> int:
    """urllib3 names only the path. A question mark may also end a question, or be a parameter of SQL."""
    slash = part.find("/")
    found = [_BARE_QUERY.search(part), _PATHS_QUERY.search(part, slash) if slash >= 0 else None]
    return min((query.start() for query in found if query is not None), default=-1)


def clean_log_record(record: logging.LogRecord) -> bool:
    """A filter for our loggers. An exception with secrets is replaced by its traceback as text.

    Otherwise a formatter or an error tracker would read the secrets from the exception, or from its causes.
    """
    with contextlib.suppress(Exception):  # the log's handler reports a message that cannot be formatted
        if (cleaned := remove_address_secrets(text := record.getMessage())) != text:
            record.msg, record.args = cleaned, ()
    if record.exc_info and (error := record.exc_info[1]) is not None:
        text = "".join(traceback.format_exception(error)).rstrip("\n")
        if (cleaned := remove_address_secrets(text)) != text:
            record.exc_info, record.exc_text = None, cleaned
    return True


# These loggers get the errors of handlers.
for _name in ("logeion.client", "logeion.database", "logeion.streams"):
    logging.getLogger(_name).addFilter(clean_log_record)
