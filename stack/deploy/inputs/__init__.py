"""Records the files and variables of a deployment, and finds the values that the next one loses."""
