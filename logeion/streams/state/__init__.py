"""What a task stores: its SQLite file, its rows, its time, and the schemas that have written the rows."""
