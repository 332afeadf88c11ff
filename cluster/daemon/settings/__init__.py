"""Reads the command lines and settings of the daemons."""
