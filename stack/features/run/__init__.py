"""``stack run``: one-off tasks, which run a command once with the settings of a service."""
