"""The rules of published ports as text: whole tables on both sides, and changes."""

import msgspec

from cluster.network.ports.ingress_rules import (
    IngressRules,
    PortRule,
    plan_ports,
    plan_rules,
    render_host,
    render_ingress,
    render_ingress_change,
    render_tunnel_filter,
)
from tests.unit.cluster.network.views import ingress, port, view

WHOLE = """\
add table ip stackyard
delete table ip stackyard
table ip stackyard {
  map ports { type inet_proto . inet_service : verdict; }
  set hiding { type inet_proto . inet_service; }
  map entries { type ether_addr : mark; }
  set https_entry { type ipv4_addr; }
  map behind { type ipv4_addr . inet_service : verdict; }
  chain zones {
    type filter hook prerouting priority raw;
  }
  chain marks {
    type filter hook prerouting priority mangle;
    iifname "up0" meta l4proto udp ip frag-off 0x4000 ip frag-off set 0
    iifname "vx0" ct state new ct mark set ether saddr map @entries
    iifname "up0" ct state new meta l4proto . th dport @hiding ct mark set 0x10000
    iifname != { "vx0", "up0" } ct direction reply ct mark & 0xffff != 0 meta mark set ct mark & 0xffff
  }
  chain prerouting {
    type nat hook prerouting priority dstnat;
    iifname "up0" meta l4proto . th dport vmap @ports
    iifname != { "vx0", "up0" } ip saddr @https_entry ip daddr . tcp dport vmap @behind
  }
  chain output {
    type nat hook output priority -100;
    ip daddr 169.254.90.2 meta l4proto . th dport vmap @ports
  }
  chain previews { }
  chain forward {
    type filter hook forward priority filter;
    oifname "up0" jump previews
    iifname != { "vx0", "up0" } ip saddr @https_entry ct status dnat accept
    iifname != { "vx0", "up0" } oifname != "up0" ct state new drop
  }
  chain postrouting {
    type nat hook postrouting priority srcnat;
    ip saddr 169.254.90.1 oifname != "up0" snat to 10.255.0.1
    oifname != "up0" ct mark 0x10000 snat to 10.255.0.1
    iifname != "vx0" oifname "up0" ct direction original snat to 169.254.90.2
    ip saddr 169.254.90.2 oifname != "lo" snat to 10.255.0.1
  }
}
flush chain ip stackyard zones
add rule ip stackyard zones iifname "up0" ct original zone set 65535
add rule ip stackyard zones iifname "vx0" ct original zone set ether saddr map { 02:4e:00:00:00:02 : 2 }
add element ip stackyard entries { 02:4e:00:00:00:02 : 2 }
add counter ip stackyard p_tcp_8080
add chain ip stackyard p_tcp_8080
flush chain ip stackyard p_tcp_8080
add rule ip stackyard p_tcp_8080 counter name "p_tcp_8080" meta l4proto tcp dnat to numgen inc mod 2 map { 0 : 10.255.1.12, 1 : 10.255.1.11 } : 80
add rule ip stackyard p_tcp_8080 meta l4proto tcp dnat to 10.255.1.11 : 80
add element ip stackyard ports { tcp . 8080 : goto p_tcp_8080 }
add counter ip stackyard p_tcp_9000
add chain ip stackyard p_tcp_9000
flush chain ip stackyard p_tcp_9000
add rule ip stackyard p_tcp_9000 counter name "p_tcp_9000" meta l4proto tcp dnat to numgen inc mod 2 map { 0 : 10.255.1.12, 1 : 10.255.1.11 } : 80
add rule ip stackyard p_tcp_9000 meta l4proto tcp dnat to 10.255.1.11 : 80
add element ip stackyard ports { tcp . 9000 : goto p_tcp_9000 }
add element ip stackyard hiding { tcp . 9000 }
"""


def rules() -> IngressRules:
    return plan_rules(ingress(), view(), plan_ports(ingress(), {})[0])


def test_the_ingress_namespace_selects_a_task_and_marks_the_return_path() -> None:
    assert render_ingress(rules(), "") == WHOLE


def test_a_node_gives_its_visitors_to_its_own_proxy_while_that_serves() -> None:
    def backends(of_view):
        return plan_ports(of_view, {}, own_index=1)[0]["tcp_8080"].backends

    replace = msgspec.structs.replace
    own, other = ingress().network.tasks
    assert backends(ingress()) == (own.address, other.address)
    with_proxy = replace(ingress(), proxy_id=own.service_id)
    assert backends(with_proxy) == (own.address,)
    for unfit in (replace(own, state="draining"), replace(own, faults=1)):
        network = replace(with_proxy.network, tasks=(unfit, other))
        assert backends(replace(with_proxy, network=network)) == (other.address,)


def test_a_cluster_of_one_node_has_no_zones_for_others() -> None:
    alone = msgspec.structs.replace(rules(), peers=())
    assert "ether saddr map {" not in render_ingress(alone, "")


def test_the_host_redirects_only_published_ports_and_addresses() -> None:
    text = render_host(plan_ports(ingress(), {})[0], {})
    assert "set published { type inet_proto . inet_service; elements = { tcp . 8080 }; }" in text
    assert (
        "set published_at { type ipv4_addr . inet_proto . inet_service;"
        " elements = { 127.0.0.1 . tcp . 9000 }; }" in text
    )
    assert 'oifname "stk-up" ct direction original ct status & dnat == 0 drop' in text
    assert "elements" not in render_host({}, {})


def test_only_nodes_may_send_to_the_tunnel_port() -> None:
    text = render_tunnel_filter(view())
    assert "set nodes { type ipv4_addr; elements = { 192.0.2.2 }; }" in text
    dropped = 'counter name "refused" drop'
    assert f"udp dport 4789 ip saddr != @nodes {dropped}" in text
    # a container's packets leave with its node's address, or with any that it writes into them
    assert f"udp dport 4789 ip daddr @nodes ip saddr != @nodes {dropped}" in text
    assert f'iifname "docker*" udp dport 4789 fib saddr . iif oif missing {dropped}' in text


def test_equal_states_need_no_change() -> None:
    assert not render_ingress_change(rules(), rules(), "1")


def test_another_backend_replaces_one_chain() -> None:
    after = {**rules().ports}
    after["tcp_8080"] = msgspec.structs.replace(after["tcp_8080"], backends=("10.255.1.12",))
    wanted = msgspec.structs.replace(rules(), ports=after)
    assert render_ingress_change(rules(), wanted, "") == (
        "flush chain ip stackyard p_tcp_8080\n"
        'add rule ip stackyard p_tcp_8080 counter name "p_tcp_8080" meta l4proto tcp'
        " dnat to numgen inc mod 1 map { 0 : 10.255.1.12 } : 80\n"
        "add rule ip stackyard p_tcp_8080 meta l4proto tcp dnat to 10.255.1.12 : 80\n"
    )


def test_an_unpublished_port_is_removed_with_its_chain() -> None:
    wanted = msgspec.structs.replace(rules(), ports={"tcp_8080": rules().ports["tcp_8080"]})
    assert render_ingress_change(rules(), wanted, "") == (
        "delete element ip stackyard ports { tcp . 9000 }\n"
        "delete element ip stackyard hiding { tcp . 9000 }\n"
        "flush chain ip stackyard p_tcp_9000\n"
        "delete chain ip stackyard p_tcp_9000\n"
        "delete counter ip stackyard p_tcp_9000\n"
    )


def test_a_new_node_leaves_the_chains_of_ports_alone() -> None:
    wanted = msgspec.structs.replace(rules(), peers=(2, 3))
    lines = render_ingress_change(rules(), wanted, "").splitlines()
    assert {line.split()[4] for line in lines} == {"zones", "entries"}


def test_ports_that_cannot_be_published_are_reported() -> None:
    twice = ingress(port(80), port(80, service="other"))
    planned, problems = plan_ports(twice, {})
    assert problems == ["port 80/tcp: published twice; only the first is served"]
    assert planned == {
        "tcp_80": PortRule(
            protocol="tcp",
            published_port=80,
            target_port=80,
            backends=("10.255.1.11", "10.255.1.12"),
        )
    }
