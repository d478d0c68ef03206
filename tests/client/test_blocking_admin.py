"""The blocking Admin is generated from the asyncio Admin."""

from tests.client.blocking_admin import FILE, generated


def test_the_blocking_admin_is_up_to_date() -> None:
    assert FILE.read_text() == generated(), "run `make blocking-admin`"
