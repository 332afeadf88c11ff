"""What all commands share: the connection, common options, prompts and the terminal."""
