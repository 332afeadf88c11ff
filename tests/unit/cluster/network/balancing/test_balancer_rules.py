"""The rules of virtual addresses as text: whole tables and changes."""

from collections import Counter

from msgspec.structs import replace

from cluster.network.balancing.balancer_rules import (
    plan_balancing,
    render_change,
    render_table,
    round_robin_map,
    round_robin_offset,
)
from tests.unit.cluster.network.views import front, task

EVEN, ODD = (
    next(str(turn) for turn in range(9) if round_robin_offset("s_web", str(turn)) % 2 == begin)
    for begin in (0, 1)
)

WHOLE = """\
add table ip stackyard
delete table ip stackyard
table ip stackyard {
  map vips { type ipv4_addr : verdict; }
  set own { type ipv4_addr . ipv4_addr; }
  set shared { type ipv4_addr; }
  set senders { type ipv4_addr . ether_addr; }
  set direct { type ipv4_addr . ipv4_addr; }
  set closed { type ipv4_addr; }
  counter unserved { }
  chain refusal {
    meta l4proto tcp reject with tcp reset
    reject
  }
  chain predecessors {
    type filter hook prerouting priority raw;
    iifname "vx0" ip saddr @shared ip saddr . ether saddr != @senders drop
  }
  chain input {
    type filter hook input priority filter;
    ip daddr != 10.0.1.1 meta l4proto udp counter name "unserved"
  }
  chain prerouting {
    type nat hook prerouting priority dstnat;
    iifname "vx0" accept
    ip saddr . ip daddr @direct accept
    ip daddr vmap @vips
  }
  chain forward {
    type filter hook forward priority filter;
    ct state new ip daddr @closed jump refusal
  }
  chain postrouting {
    type nat hook postrouting priority srcnat;
    ct status dnat ip saddr . ip daddr @own masquerade
  }
}
add counter ip stackyard s_web
add chain ip stackyard s_web
flush chain ip stackyard s_web
add rule ip stackyard s_web counter name "s_web" dnat to numgen inc mod 2 map { 0 : 10.0.1.12, 1 : 10.0.1.11 }
add rule ip stackyard s_web dnat to 10.0.1.11
add element ip stackyard vips { 10.0.1.2 : goto s_web }
add element ip stackyard own { 10.0.1.11 . 10.0.1.11 }
add element ip stackyard own { 10.0.1.22 . 10.0.1.22 }
add element ip stackyard own { 10.0.1.31 . 10.0.1.31 }
"""


def test_only_serving_tasks_of_services_with_an_address_are_balanced() -> None:
    assert render_table(plan_balancing(front(), 1), "10.0.1.1", ODD) == WHOLE


def test_equal_states_need_no_change() -> None:
    state = plan_balancing(front(), 1)
    assert not render_change(state, state, "1")


def test_another_backend_replaces_only_one_chain() -> None:
    one = plan_balancing(front(task("a", "10.0.1.9", 2, "web")), 1)
    two = plan_balancing(
        front(task("a", "10.0.1.9", 2, "web"), task("b", "10.0.1.10", 2, "web")), 1
    )
    assert render_change(one, two, EVEN) == (
        "flush chain ip stackyard s_web\n"
        'add rule ip stackyard s_web counter name "s_web" dnat to numgen inc mod 2'
        " map { 0 : 10.0.1.9, 1 : 10.0.1.10 }\n"
        "add rule ip stackyard s_web dnat to 10.0.1.9\n"
    )


def test_a_service_without_tasks_has_no_rules() -> None:
    some = plan_balancing(front(task("a", "10.0.1.9", 1, "web")), 1)
    none = plan_balancing(front(task("a", "10.0.1.9", 1, "web", "draining")), 1)
    assert render_change(some, none, "") == (
        "delete element ip stackyard vips { 10.0.1.2 }\n"
        "flush chain ip stackyard s_web\n"
        "delete chain ip stackyard s_web\n"
        "delete counter ip stackyard s_web\n"
    )
    assert render_change(none, some, "") == (
        "add counter ip stackyard s_web\n"
        "add chain ip stackyard s_web\n"
        "flush chain ip stackyard s_web\n"
        'add rule ip stackyard s_web counter name "s_web" dnat to numgen inc mod 1 map { 0 : 10.0.1.9 }\n'
        "add rule ip stackyard s_web dnat to 10.0.1.9\n"
        "add element ip stackyard vips { 10.0.1.2 : goto s_web }\n"
    )


def test_a_round_robin_has_each_backend_once_at_any_offset() -> None:
    addresses = ("a", "b", "c")
    assert round_robin_map(addresses, 4) == "numgen inc mod 3 map { 0 : b, 1 : c, 2 : a }"


def test_round_robin_offsets_are_evenly_distributed() -> None:
    begins = Counter(round_robin_offset("s_web", f"1 {turn}") % 2 for turn in range(0, 2000, 2))
    assert abs(begins[0] - begins[1]) < 100


def test_an_address_can_move_to_another_service_in_one_change() -> None:
    some = plan_balancing(front(task("a", "10.0.1.9", 1, "web")), 1)
    (chain,) = some.chains.values()
    moved = replace(some, chains={"s_another": chain})
    lines = render_change(some, moved, "").splitlines()
    assert lines[0] == "delete element ip stackyard vips { 10.0.1.2 }"
    assert lines[-1] == "add element ip stackyard vips { 10.0.1.2 : goto s_another }"
