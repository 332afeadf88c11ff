"""A Django application that writes each order to every kind of storage that it has."""
