"""Networks: their specs, addresses and encryption, and the view that each node gets of them."""
