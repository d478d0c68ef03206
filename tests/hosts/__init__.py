"""Test hosts with their own network, processes, disk and clock, and the faults of such hosts (reliability.md)."""
