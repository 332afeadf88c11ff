"""A node and the ingress network, for services with published ports."""

from msgspec.structs import replace

from tools.support.builders import make_network, make_node

NODE = replace(make_node("a"), network_index=1, ingress_address="10.255.0.2")
INGRESS = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True)
