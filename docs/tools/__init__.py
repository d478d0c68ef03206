"""What writes docs/reference from the code, and what builds the site."""
