"""Gives a replica the host name under which its data was written."""
