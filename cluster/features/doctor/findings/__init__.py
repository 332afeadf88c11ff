"""Finds problems in the state and in the reports of the nodes; pure."""
