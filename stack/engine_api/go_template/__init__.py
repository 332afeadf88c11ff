"""Implements Go's `text/template`, which the Engine API and Docker's command line use."""
