"""Defines what clients and managers agree on about previews: stacks that go away by themselves."""

from typing import Final

FEATURE: Final = "previews"
"""What a node reports if it guards and removes previews once it leads."""

LONGEST_LIFETIME_S: Final = 90 * 24 * 3600
"""A preview that nobody deploys goes away after this time at the latest."""
