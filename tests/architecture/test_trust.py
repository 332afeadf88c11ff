"""Every limit of a party in docs/reference/security.md is shown by tests that exist."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/reference/security.md"
DESIGN = ROOT / "docs/design/trust.md"
UNIT = "unit/cluster/"

TRIAL = "e2e/access/test_trust.py::test_a_party_can_do_what_its_row_says"
"""Tries each row of the first table; `PARTIES` there has the rows."""

PLANTED = f"{UNIT}api/test_planted_secrets.py::test_no_route_gives_away_a_planted_secret"

CANNOT = {
    "a manager's disk; for 7 days also that of a former manager": {
        "read a locked manager's state without the unlock key": (
            f"{UNIT}daemon/membership/test_autolock.py::test_no_secret_is_on_disk_in_plain_text",
            f"{UNIT}daemon/membership/test_state_archive.py::test_the_kept_state_of_a_locked_manager_stays_locked",
        ),
    },
    "root on a worker, or its certificate": {
        "see other nodes' tasks and secrets": (
            f"{UNIT}dispatcher/test_assignments.py::test_a_node_gets_only_the_files_that_its_tasks_need",
            f"{UNIT}dispatcher/test_assignments.py::test_registry_credentials_are_sent_to_nodes_with_tasks_of_the_service",
        ),
        "download a cluster backup": (TRIAL,),
        "delete off-site backups": (
            f"{UNIT}features/backups/test_offsite_steps.py::test_a_worker_gets_no_credentials_and_cannot_choose_the_time",
        ),
        "become a manager": (
            f"{UNIT}rpc/test_authorization.py::test_workers_may_call_only_what_a_node_needs",
            f"{UNIT}rpc/test_authorization.py::test_the_state_decides_who_is_a_manager",
        ),
        "use a volume move to overwrite other files on another node": (
            f"{UNIT}features/volumes/test_files.py::test_a_second_archive_does_not_write_through_a_link_of_the_first",
            f"{UNIT}features/volumes/test_files.py::test_programs_see_nothing_of_the_host_but_its_programs",
            f"{UNIT}features/volumes/test_mirror.py::test_patches_of_another_node_stay_in_their_directory",
            f"{UNIT}features/backups/test_recovery_steps.py::test_no_link_beside_a_dump_is_followed",
            f"{UNIT}features/volumes/test_files.py::test_devices_that_give_access_to_the_host_are_not_copied",
        ),
    },
    "the worker join token": {
        "get a manager's rights": (
            f"{UNIT}rpc/test_join.py::test_a_worker_joins_with_the_worker_token",
        ),
    },
    "the certificate of a demoted manager, or of one from before `--force-new-cluster`": {
        "act as a manager": (
            f"{UNIT}rpc/test_authorization.py::test_the_state_decides_who_is_a_manager",
            f"{UNIT}rpc/test_authorization.py::test_streams_for_managers_end_when_the_manager_is_demoted",
            f"{UNIT}daemon/test_generations.py::test_managers_of_an_older_generation_neither_depose_nor_join_the_new_one",
        ),
    },
    "a deploy token": {
        "touch other stacks": (
            f"{UNIT}commands/access/test_token_scope.py::test_a_token_cannot_change_objects_of_others",
            f"{UNIT}api/serving/test_token_access.py::test_objects_of_other_stacks_are_refused",
        ),
        "stop their backups with commands that hang": (
            f"{UNIT}features/backups/test_turns.py::test_hanging_dumps_of_a_token_stop_no_other_backup",
            f"{UNIT}features/backups/test_turns.py::test_hanging_dumps_of_a_token_stop_no_other_off_site_backup",
        ),
        "use their networks, secrets and volumes": (
            f"{UNIT}commands/access/test_token_scope.py::test_a_token_cannot_use_secrets_configs_and_networks_of_other_stacks",
            f"{UNIT}commands/access/test_token_scope.py::test_a_step_cannot_use_objects_of_other_stacks",
            f"{UNIT}commands/access/test_token_scope.py::test_a_token_cannot_mount_a_volume_that_may_belong_to_another_stack",
        ),
        "replace images that they run": (
            f"{UNIT}features/registry/test_routes.py::test_an_image_pushed_by_a_token_is_used_only_by_its_stacks",
            f"{UNIT}features/registry/test_routes.py::test_an_image_that_another_stack_runs_is_not_replaced",
        ),
        "run their private images": (
            f"{UNIT}features/registry/test_private_images.py::test_the_digest_of_a_private_image_is_not_enough",
            f"{UNIT}features/registry/test_private_images.py::test_each_way_of_running_an_image_is_guarded",
            f"{UNIT}features/registry/test_private_images.py::test_a_manifest_names_only_layers_that_the_token_has_sent",
        ),
        "access the hosts": (
            f"{UNIT}commands/access/test_token_policy.py::test_a_setting_that_reaches_beyond_the_container_needs_its_permission",
            f"{UNIT}commands/access/test_token_policy.py::test_a_member_that_was_not_judged_is_refused",
            f"{UNIT}api/serving/test_token_access.py::test_only_the_intended_routes_are_open_to_tokens",
        ),
        "exceed its quotas or fill a manager's memory with requests": (
            f"{UNIT}api/serving/test_token_access.py::test_repeated_writes_of_a_token_are_limited",
            f"{UNIT}api/serving/test_token_access.py::test_the_number_of_tasks_of_a_token_is_limited",
            f"{UNIT}daemon/test_memory_limit.py::test_requests_of_a_deploy_token_do_not_fill_the_memory_of_a_manager",
        ),
    },
    "a token for previews": {
        "read or change an ordinary stack, even one whose name matches": (
            f"{UNIT}api/test_preview_tokens.py::test_it_neither_reads_nor_changes_an_ordinary_stack",
            PLANTED,
        ),
        "access the hosts": (
            f"{UNIT}api/test_preview_tokens.py::test_it_is_not_told_to_ask_for_a_permission_that_it_cannot_get",
        ),
    },
    "a personal token made with `--read-only`": {
        "see more": (PLANTED,),
        "change anything": (
            f"{UNIT}api/test_personal_tokens.py::test_a_reader_is_refused_all_that_the_dashboard_does_not_read",
        ),
    },
    "a read-only token": {
        "see values of variables, commands, contents of files or the output of attached runs": (
            PLANTED,
            "e2e/access/test_secrets_of_production.py::test_no_log_event_or_report_gives_away_a_secret",
            f"{UNIT}api/test_viewers.py::test_viewers_see_no_secret_values",
        ),
        "change anything": (f"{UNIT}api/test_viewers.py::test_a_read_only_token_changes_nothing",),
    },
    "a browser in which the dashboard is open": {
        "do anything else": (
            f"{UNIT}api/test_viewers.py::test_the_dashboard_may_send_only_its_own_requests",
        ),
        "see values of variables": (
            f"{UNIT}api/test_viewers.py::test_viewers_see_no_secret_values",
        ),
    },
    "a web page of another origin, in the browser of an administrator": {
        "see the responses": (TRIAL,),
        "change or stop anything": (
            f"{UNIT}api/callers/test_foreign_pages.py::test_another_page_cannot_send_requests_with_effects",
            f"{UNIT}api/callers/test_foreign_pages.py::test_another_page_cannot_create_a_service",
            f"{UNIT}api/callers/test_foreign_pages.py::test_a_browser_is_refused_under_a_foreign_host_name",
        ),
        "enter containers": (
            f"{UNIT}api/callers/test_foreign_pages.py::test_another_page_cannot_attach_to_a_container",
        ),
    },
    "an address of `stackd --metrics http://…`": {
        "read or change anything else": (
            f"{UNIT}api/test_metrics.py::test_an_address_for_metrics_serves_nothing_else",
        ),
    },
    "a container": {
        "from an ordinary network, reach networks of other stacks": (
            "integration/network/test_overlay.py::test_networks_of_other_stacks_cannot_be_reached",
            "integration/network/test_recovery.py::test_containers_cannot_send_to_tunnels",
            "integration/network/test_recovery.py::test_containers_on_a_node_without_networks_cannot_send_to_tunnels",
        ),
        "reach their unpublished ports, with few exceptions": (
            "e2e/networks/test_isolation.py::test_containers_reach_their_own_stack_and_no_other_container",
        ),
        "trick a backup into including files from the host": (
            f"{UNIT}features/volumes/test_files.py::test_nothing_outside_of_a_volume_is_packed_while_a_container_swaps_directories",
        ),
    },
    "the network between nodes": {
        "read or change control traffic": (
            f"{UNIT}rpc/test_server.py::test_a_caller_of_another_ca_is_refused",
            f"{UNIT}rpc/test_server.py::test_a_server_of_another_ca_is_rejected",
        ),
        "read or enter encrypted networks": (
            "e2e/networks/test_encryption.py::test_the_listener_finds_the_canary_of_a_plain_network_and_port_but_not_of_an_encrypted_one",
            "integration/network/test_encrypted_networks.py::test_tunnel_packets_from_outside_wireguard_do_not_enter",
        ),
    },
    "TCP 2372, the port for remote tokens, without such a token": {
        "read or change anything, even with a certificate or another token": (
            f"{UNIT}api/serving/test_token_port.py::test_the_port_serves_nothing_without_a_remote_token",
            f"{UNIT}api/serving/test_token_port.py::test_the_port_limits_clients_that_have_not_authenticated",
        ),
        "get a token by posing as a manager": (
            f"{UNIT}api/serving/test_token_port.py::test_a_server_with_another_key_gets_no_request",
        ),
    },
    "TCP 2377, or the API with `--accept-tokens`, without credentials": {
        "read or change anything else": (
            "integration/test_connection_costs.py::test_an_unauthenticated_connection_costs_little",
            f"{UNIT}rpc/test_server.py::test_a_caller_without_certificate_is_refused",
            f"{UNIT}api/test_unauthenticated.py::test_requests_with_effects_need_authentication",
            f"{UNIT}api/test_unauthenticated.py::test_unauthenticated_clients_see_no_versions",
            f"{UNIT}daemon/test_open_file_limit.py::test_unauthenticated_clients_neither_stop_nor_block_a_manager",
        ),
    },
}
"""The last cells of the first table, taken apart, with tests that show each part in general."""

IMAGES_SHOWN_BY = {
    "a node": (
        f"{UNIT}features/registry/test_replication.py::test_a_node_downloads_from_the_next_manager_if_one_fails",
    ),
    "local users and host-network containers on a node": (
        f"{UNIT}features/registry/test_replication.py::test_only_the_engine_can_pull_from_the_registry",
    ),
    "other users of the machine on which `stack` pushes": (
        "unit/stack/deploy/test_image_push.py::test_other_users_of_the_machine_cannot_push",
    ),
    "a deploy token": (
        f"{UNIT}features/registry/test_routes.py::test_a_deploy_token_pushes_only_for_its_stacks",
        f"{UNIT}features/registry/test_routes.py::test_an_image_pushed_by_a_token_is_used_only_by_its_stacks",
        f"{UNIT}features/registry/test_routes.py::test_an_image_that_another_stack_runs_is_not_replaced",
    ),
}


def _rows(head: str, page: Path = PAGE) -> dict[str, str]:
    """Return the last cell of each row of a table by the first one, without links."""
    table = page.read_text().partition(f"| {head}")[2].partition("\n\n")[0]
    plain = re.sub(r"\[(.*?)\]\(.*?\)", r"\1", table)
    rows = (line.strip("| ").split(" | ") for line in plain.splitlines()[2:])
    return {row[0]: row[2] if len(row) > 2 else "" for row in rows}


def _has_test(name: str) -> bool:
    path, _, function = name.partition("::")
    tree = ast.parse((ROOT / "tests" / path).read_text())
    return any(
        isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name == function
        for node in tree.body
    )


def test_every_party_is_tested() -> None:
    source = (ROOT / "tests" / TRIAL.partition("::")[0]).read_text()
    tried = re.findall(r'^@party\(\s*"(.+)"', source, re.MULTILINE)
    assert set(_rows("who has or reaches")) == set(tried), "try the new row in tests/e2e"


def test_every_limit_of_a_party_is_tested() -> None:
    shown = {row: "; ".join(parts) for row, parts in CANNOT.items()}
    promised = {row: cell for row, cell in _rows("who has or reaches").items() if cell}
    assert promised == shown, "name the tests that show a new part of a cell"
    with_images = _rows("who | can", DESIGN)
    assert list(with_images) == list(IMAGES_SHOWN_BY), "name the tests that show a new row"
    named = [names for parts in CANNOT.values() for names in parts.values()]
    missing = [
        name
        for names in (*named, *IMAGES_SHOWN_BY.values())
        for name in names
        if not _has_test(name)
    ]
    assert not missing
