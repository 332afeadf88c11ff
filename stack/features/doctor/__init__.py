"""``stack cluster doctor``: diagnoses problems on all nodes and between them."""
