"""The actors of this host as people see them, with their last errors."""
