"""The log lines of a process: their format, their limits, and where they are written."""
