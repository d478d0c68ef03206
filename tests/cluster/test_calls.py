"""The way of a small batch stays short: a ceiling on the calls of the product's functions, whatever the machine.

`python -m bench.ordinary_counts --load steps --flush os --top 30` shows where the calls are.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.ordinary_counts import count, of_product, python_calls

pytestmark = pytest.mark.second_tier

# For a batch that is written once and read by two groups. With flush=os, because how many batches share a sync depends
# on the disk. A third of the gateway's calls read or write one field, in logeion/wire/quick.py and integers.py.
CEILINGS = {"gateway": 480, "worker": 147}


def test_a_small_batch_takes_no_more_python_calls_than_its_ceiling(tmp_path: Path) -> None:
    calls = count(python_calls, tmp_path, "os")
    for kind, ceiling in CEILINGS.items():
        assert 0 < of_product(calls[kind]) <= ceiling, f"the {kind} calls most: {list(calls[kind].items())[:10]}"
