"""The names and contents of the files beside the segments."""
