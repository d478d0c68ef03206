"""The uses around the core, each beside what a user would pick instead: `python -m bench.width`."""
