"""Follows the tasks that leave a node, and finds what keeps services there."""
