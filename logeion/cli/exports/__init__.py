"""``logeion export``: a topic as Parquet files."""
