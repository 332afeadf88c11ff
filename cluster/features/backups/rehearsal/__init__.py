"""Tests on a spare host that a cluster could come back from its off-site destination."""
