"""Creates and keeps what makes a node a member: its directory, addresses and keys."""
