"""The API's routes for backups."""
