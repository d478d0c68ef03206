"""File operations, segments and the journal."""
