"""The topic patterns of members of the consumer protocol, in RE2's syntax as on Apache Kafka.

Whatever pattern a client sends, RE2 matches in a time that is linear in the topic's name, and within a memory limit.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any

import re2

LENGTH_MAX = 32_767
# The bytes of one compiled pattern. This also bounds the time of a match: about 3 ms for the worst pattern and name.
MEMORY_MAX = 256 * 1024


def compile_pattern(pattern: str) -> Any:
    """The compiled pattern, which has ``fullmatch``; raises ValueError that says what is wrong with the pattern."""
    if len(pattern) > LENGTH_MAX:
        raise ValueError(f"a pattern of {len(pattern)} characters, {LENGTH_MAX} are allowed")
    options = re2.Options()
    options.max_mem, options.never_capture, options.log_errors = MEMORY_MAX, True, False
    try:
        return re2.compile(pattern, options=options)
    except re2.error as error:
        cause = error.args[0] if error.args else "it cannot be compiled"
        raise ValueError(cause.decode(errors="replace") if isinstance(cause, bytes) else str(cause)) from None
    except UnicodeEncodeError as error:
        raise ValueError(f"it is no text: {error.reason}") from None


class Patterns:
    """The topics that each pattern matches. A topic is matched once for each pattern, however many members share it."""

    def __init__(self) -> None:
        self._seen: dict[str, dict[str, bool]] = {}
        self._found: dict[str, frozenset[str]] = {}
        self._topics: Collection[str] = ()

    def matching_topics(self, pattern: str, topics: Collection[str]) -> frozenset[str]:
        """Those of ``topics`` that the pattern matches as a whole; none for a pattern that is not valid.

        When the topics change, pass a new collection: the same collection object is not read again.
        """
        if topics is not self._topics:
            self._topics, self._found = topics, {}
        found = self._found.get(pattern)
        if found is None:
            found = self._found[pattern] = self._compute_matching_topics(pattern, topics)
        return found

    def _compute_matching_topics(self, pattern: str, topics: Collection[str]) -> frozenset[str]:
        for _ in self.match_new_topics(pattern, topics):
            pass
        return frozenset(filter(self._seen.get(pattern, {}).get, topics))

    def match_new_topics(self, pattern: str, topics: Collection[str]) -> Iterator[None]:
        """Match the topics that are new for this pattern, one in each step. After that ``matching_topics`` is quick."""
        before = self._seen.get(pattern, {})
        if all(map(before.__contains__, topics)):
            return
        try:
            expression = compile_pattern(pattern)
        except ValueError:
            # An older release accepted this pattern. The member keeps the topics that it names.
            return
        seen = {}
        for topic in topics:
            seen[topic] = before[topic] if topic in before else expression.fullmatch(topic) is not None
            yield
        self._seen[pattern] = seen

    def retain_only(self, patterns: Iterable[str]) -> None:
        """Forget all patterns but these."""
        kept = set(patterns)
        self._seen = {pattern: seen for pattern, seen in self._seen.items() if pattern in kept}
        self._found = {pattern: found for pattern, found in self._found.items() if pattern in kept}
