"""Finds the changes of services that would hide data or give it a second writer."""
