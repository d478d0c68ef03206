"""Finding damage and lost records, without opening the log for writing."""
