"""Backups over Kafka's protocol: their format, and how they are made and restored."""
