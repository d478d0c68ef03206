"""Runs tasks on a cluster: the loop of a process, and its requests to the brokers."""
