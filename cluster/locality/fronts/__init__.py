"""Keeps services on the node of a front proxy that sees only that node's containers."""
