"""Images: their origins, those that users have pushed, and the logins of registries."""
