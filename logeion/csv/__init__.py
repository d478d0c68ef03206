"""Reads CSV files as people, spreadsheets and SAP save them. ``logeion produce --input csv`` uses this reader.

>>> text = "Orders of May\\n\\norder;amount\\n007;1.200,50-\\n"
>>> [row.cells for row in read([text.encode()], Options(types={"amount": "number"}))]
[{'order': '007', 'amount': Decimal('-1200.50')}]
"""

from __future__ import annotations

from .options import CsvError, Options
from .reader import Reader, Row, read
from .writer import Writer

__all__ = ["CsvError", "Options", "Reader", "Row", "Writer", "read"]
