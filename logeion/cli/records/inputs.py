"""Chooses how ``produce`` turns its files into records: as lines, as rows of CSV, or from the spool."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from logeion.cli.records.items import Form, Items, ItemSource

if TYPE_CHECKING:
    from logeion.cli.records.csv_items import RowItems
    from logeion.cli.records.encoding import Subject
    from logeion.cli.records.spool import Spool
    from logeion.csv import Options


class Inputs:
    """The files of these ``names``. They are CSV if there are ``options``. Raises a usage error."""

    def __init__(
        self, names: Sequence[str], form: Form, options: Options | None, values: Subject | None, keys: Subject | None
    ) -> None:
        form = form._replace(encode_value=values.encode if values else None, encode_key=keys.encode if keys else None)
        if keys is not None and form.key is not None:
            try:
                form = form._replace(key=keys.encode(form.key))
            except ValueError as cause:
                raise click.UsageError(f"--key: {cause}") from None
        self.form: Form = form
        self._names = names
        self._spool: Spool | None = None
        self._parse_csv: Callable[[Sequence[str]], RowItems] | None = None
        if options is not None:
            from logeion.cli.records.csv_items import CsvItems
            from logeion.cli.records.csv_subjects import apply_subject_schemas

            typed, value, key = apply_subject_schemas(options, values, keys)
            self._parse_csv = partial(CsvItems, form=form, options=typed, value=value, key=key)

    def make_reader(self, positions: Sequence[int] | None = None) -> ItemSource:
        """A reader for one pass over the files at these positions, by default over all."""
        positions = range(len(self._names)) if positions is None else positions
        names = [self._names[at] for at in positions]
        if self._spool is not None and self._spool.is_kept:
            from logeion.cli.records.spool import SpooledItems

            return SpooledItems(names, self.form, self._spool, positions)
        return Items(names, self.form) if self._parse_csv is None else self._parse_csv(names)

    def begin_spool(self) -> tuple[RowItems, Spool] | None:
        """For CSV, the reader of the first pass, and the spool that it must fill for the later passes."""
        if self._parse_csv is None:
            return None
        from logeion.cli.records.spool import Spool

        self._spool = Spool()
        click.get_current_context().call_on_close(self._spool.close)
        return self._parse_csv(self._names), self._spool
