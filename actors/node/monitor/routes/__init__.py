"""The routes of the console's HTTP API, with their parameters and the rights of their callers."""
