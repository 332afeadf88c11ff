"""Where data lives: which node has each volume, and where tasks find their data; pure."""
