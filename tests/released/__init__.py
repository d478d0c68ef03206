"""The data that each release has written. CONTRIBUTING.md promises that it keeps opening."""

import pytest

pytest.register_assert_rewrite(*(f"{__name__}.{name}" for name in ("applications", "copies", "databases", "topics")))
