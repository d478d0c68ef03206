"""``logeion schema``: the subjects of a schema registry."""
