"""Gets the values of secrets, and keeps them out of the output."""
