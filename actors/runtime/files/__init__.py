"""The open files of actors, and their disk space."""
