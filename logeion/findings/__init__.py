"""Findings: what needs an operator's attention. Pure.

``finding`` has the one type, and ``kinds`` the one table. Node makes the list, in ``actors/node/findings``. See
docs/design/operations.md#findings.
"""
