"""The checks that each node runs for the doctor."""
