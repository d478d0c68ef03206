"""What each release has offered and written. CONTRIBUTING.md states the two promises that these tests keep."""

import pytest

pytest.register_assert_rewrite(*(f"{__name__}.{name}" for name in ("applications", "copies", "databases", "topics")))
