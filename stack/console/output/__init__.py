"""What the commands print: tables, rows, templates, the terminal."""
