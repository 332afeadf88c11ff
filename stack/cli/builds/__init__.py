"""``stack build``, and the option --build of other commands."""
