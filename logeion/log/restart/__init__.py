"""What a log saves for its next start, and the recovery at that start."""
