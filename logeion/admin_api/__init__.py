"""What the actors, the console and the commands share of the admin API: its types, its guard and its filters."""
