"""Links the routers of networks to the ingress network, so that containers need not join it."""
