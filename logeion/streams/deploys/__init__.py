"""Whether a new version of a program reads the stored rows rightly."""
