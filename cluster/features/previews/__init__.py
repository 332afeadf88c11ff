"""Previews: stacks that share nothing with others, and go away by themselves."""
