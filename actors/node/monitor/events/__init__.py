"""The events of a node: which changes make one, which are kept, and their log lines."""
