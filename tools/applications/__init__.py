"""Real applications, and the life that they lead under Docker Compose and on a cluster."""
