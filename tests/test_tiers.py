"""The marker ``sparse``."""

from __future__ import annotations

from itertools import product

import pytest

from tests.tiers import choose_cover


@pytest.mark.parametrize("axes", [("abc",), ("abcde", "abc"), ("ab", "abcdef", "xyz")])
def test_few_cases_of_a_matrix_have_each_value_of_each_parameter(axes: tuple[str, ...]) -> None:
    cases = [set(enumerate(values)) for values in product(*axes)]
    chosen = choose_cover(cases)
    assert len(chosen) == max(map(len, axes))
    assert set().union(*(cases[index] for index in chosen)) == set().union(*cases)
