"""Which features of Docker Swarm exist here beyond single operations, and tests that show it.

The tests that are named judge; `test_scenario[NAME]` is the script NAME.txt beside its test.
"""

from tests.compat.api_coverage import Row

_SCENARIO = "scenarios/orchestrator/test_orchestrator_scenarios.py::test_scenario[{}]"
_ORCHESTRATOR = "unit/cluster/orchestrator"
_SCHEDULER = "unit/cluster/scheduler"
_COMMANDS = "unit/cluster/commands"
_CLI = "unit/stack/cli"
_UPDATES = "e2e/services/test_updates.py"
_NODES = "e2e/nodes/test_nodes.py"
_FIELDS = "e2e/services/test_service_fields.py::test_a_container_has_all_settings_of_its_service"
_FILTERS = f"{_SCHEDULER}/test_filters.py"
_SCHEDULE = f"{_SCHEDULER}/test_schedule.py"
_ROLES = "e2e/managers/test_manager_roles.py"
_LOGS = "e2e/monitoring/test_logs.py"
_DOCKER_PY = "e2e/clients/test_docker_py_suite.py::test_docker_pys_own_tests_pass"
_SERVICE_COMMANDS = f"{_CLI}/test_service_commands.py"
_ALL_OPTIONS = "compat/test_service_options.py::test_both_clients_create_the_same_service"


def _yes(test: str, note: str = "") -> Row:
    return Row("yes", note, test)


SERVICES = {
    "replicated": _yes("compat/test_swarm_commands.py::test_a_service_is_created_updated_and_removed"),
    "global": _yes(f"{_NODES}::test_a_global_service_runs_on_every_suitable_node"),
    "replicated-job": _yes("e2e/services/test_jobs.py::test_a_replicated_job_completes"),
    "global-job": _yes("e2e/services/test_jobs.py::test_a_deployment_waits_until_its_job_has_completed"),
    "environment, mounts, health checks, capabilities, sysctls, ulimits, init, hosts, DNS, log driver, "
    "stop signal and grace, privileges, groups, TTY": _yes(_FIELDS),
    "secrets and configs": _yes(
        "e2e/services/test_secrets.py::test_files_have_owner_and_mode_and_are_only_on_nodes_that_need_them"
    ),
    "templates such as {{.Task.Slot}}": _yes(_FIELDS),
    "validation with the member's path": _yes(
        "e2e/services/test_service_fields.py::test_an_invalid_member_is_rejected_with_its_place"
    ),
    "plugins as services": Row(
        "no", "501", "unit/cluster/api/payloads/test_services.py::test_plugin_and_attachment_services_are_rejected"
    ),
}  # fmt: skip

UPDATES = {
    "a function of stored state: another leader goes on in the middle": _yes(
        "simulation/test_leader_changes.py::test_a_new_leader_at_any_step_reaches_the_same_state"
    ),
    "the same where the leader's process is killed": _yes(
        "e2e/stacks/test_interrupted_deployments.py::test_an_interrupted_atomic_deployment_is_kept_or_rolled_back_completely"
    ),
    "parallelism and delay": _yes(
        f"{_UPDATES}::test_an_update_replaces_two_tasks_at_a_time_with_a_delay"
    ),
    "monitor": _yes(
        f"{_ORCHESTRATOR}/test_rolling_update.py::test_a_task_that_ran_for_the_monitor_period_has_succeeded"
    ),
    "failure action pause": _yes(_SCENARIO.format("failing_update")),
    "failure action continue": _yes(_SCENARIO.format("failure_ratio")),
    "failure action rollback": _yes(
        f"{_UPDATES}::test_a_failed_update_is_rolled_back_automatically"
    ),
    "greatest failure ratio": _yes(_SCENARIO.format("failure_ratio")),
    "order start-first": _yes(_SCENARIO.format("start_first")),
    "order stop-first waits until the new task is prepared": _yes(
        "simulation/test_cluster_model.py::test_an_update_to_a_missing_image_keeps_the_running_tasks",
        "Docker Swarm does not wait",
    ),
    "changes of labels, placement or policies restart nothing": _yes(
        f"{_ORCHESTRATOR}/test_outdated_tasks.py::test_changes_that_keep_the_task"
    ),
    "states and messages of UpdateStatus": _yes(
        f"{_ORCHESTRATOR}/test_rolling_update.py::test_an_update_sets_the_status_at_its_start_and_end"
    ),
    "a rollback by hand swaps the specs": _yes(_SCENARIO.format("rollback")),
    "one by itself leaves none to go back to": _yes(
        f"{_ORCHESTRATOR}/test_update_failures.py::test_a_rollback_restores_the_previous_spec"
    ),
    "the classic: redis 3.0.6 to 3.0.7, two at a time, delay 10s": _yes(
        _SCENARIO.format("rolling_update")
    ),
}

HEALING = {
    "condition": _yes(
        f"{_ORCHESTRATOR}/test_restart_policy.py::test_the_restart_condition_is_applied"
    ),
    "delay": _yes(
        "e2e/nodes/test_healing.py::test_an_exited_container_is_replaced_after_the_restart_delay"
    ),
    "attempts": _yes(
        "e2e/nodes/test_healing.py::test_restarts_stop_after_the_maximum_number_of_attempts"
    ),
    "window": _yes(f"{_ORCHESTRATOR}/test_restart_policy.py::test_the_window_ends_with_the_task"),
    "a delay that grows in crash loops": _yes(
        "simulation/test_cluster_model.py::test_a_crash_loop_backs_off_to_one_start_a_minute",
        "5 s at first, a minute at most; Docker Swarm keeps it as it is",
    ),
    "no delay where a node was lost": _yes(
        f"{_ORCHESTRATOR}/test_restart_policy.py::test_a_lost_task_is_replaced_at_once",
        "Docker Swarm waits",
    ),
    "a node that leaves says goodbye": _yes(
        "unit/cluster/dispatcher/test_dispatcher.py::test_goodbye_marks_a_node_down_at_once",
        "Docker Swarm notices by heartbeats",
    ),
    "a daemon that is stopped as its machine shuts down says goodbye": _yes(
        "unit/cluster/daemon/test_machine_shutdown.py::test_the_state_of_systemd_decides",
        "systemd knows; of a daemon that is stopped alone, as at an upgrade, the containers go on",
    ),
    "limit of the history": _yes(
        f"{_ORCHESTRATOR}/test_task_reaper.py::test_the_history_limit_applies_and_the_latest_stays"
    ),
    "reaper": _yes(
        f"{_ORCHESTRATOR}/test_task_reaper.py::test_a_removed_task_is_deleted_once_it_ended_or_if_it_never_started"
    ),
    "orphans after a day": _yes(
        "simulation/test_cluster_model.py::test_tasks_of_a_node_that_is_down_for_a_day_are_orphaned"
    ),
    "counts that never show 8/6": _yes(
        "unit/cluster/api/convert/test_services.py::test_running_tasks_are_counted_once_a_slot_on_existing_nodes"
    ),
}

SCHEDULER = {
    "ready nodes": _yes(f"{_FILTERS}::test_only_ready_and_active_nodes_are_accepted"),
    "reservations": _yes(f"{_FILTERS}::test_reservations_of_existing_tasks_count"),
    "plugins: drivers of volumes, networks and logs": _yes(f"{_FILTERS}::test_drivers_of_volumes_and_networks_must_be_installed"),
    "constraints": _yes(f"{_NODES}::test_tasks_are_placed_by_labels_and_constraints"),
    "platform": _yes(f"{_FILTERS}::test_the_platform_must_match"),
    "ports in mode host": _yes(f"{_FILTERS}::test_a_port_that_another_task_also_uses_stays_taken"),
    "max replicas per node": _yes(f"{_FILTERS}::test_max_replicas_counts_only_tasks_of_the_same_service"),
    "cluster volumes": Row(
        "no", "501", f"{_COMMANDS}/test_service_validation.py::test_an_unsupported_setting_is_rejected"
    ),
    "texts that say why": _yes(
        f"{_FILTERS}::test_the_explanation_has_the_most_frequent_reason_first"
    ),
    "spread preferences as a tree": _yes(
        f"{_SCHEDULER}/test_preferences.py::test_upper_levels_are_balanced_first"
    ),
    "generic resources": _yes(
        f"{_SCHEDULE}::test_assigned_generic_resources_are_recorded_in_the_task"
    ),
    "devices": _yes(f"{_SCHEDULE}::test_requested_devices_count_like_generic_resources"),
    "a node where a service failed often is avoided": _yes(
        f"{_SCHEDULE}::test_a_node_with_recent_failures_of_the_service_is_avoided",
        "after three failures in five minutes, in Docker Swarm five",
    ),
    "ties have one outcome": _yes(
        f"{_SCHEDULE}::test_every_task_gets_the_first_suitable_node_of_the_ranking",
        "chance in Docker Swarm",
    ),
    "groups at once": _yes(
        f"{_SCHEDULER}/test_ranking.py::test_consecutive_groups_see_earlier_placements"
    ),
    "jobs follow drained nodes": _yes(
        _SCENARIO.format("jobs"), "not in Docker Swarm"
    ),
    "jobs follow new and lost nodes": _yes(_SCENARIO.format("jobs"), "not in Docker Swarm"),
    "rebalancing only when it is asked for": _yes(
        _SCENARIO.format("rebalance"), "not in Docker Swarm"
    ),
    "it moves the fewest tasks": _yes(
        f"{_SCHEDULER}/test_task_moves.py::test_one_service_is_balanced_with_the_fewest_moves"
    ),
    "one at a time, the next when that one runs": _yes(_SCENARIO.format("rebalance")),
}  # fmt: skip

NODES = {
    "promote and demote": _yes(f"{_ROLES}::test_a_worker_is_promoted_and_demoted"),
    "drain": _yes(
        f"{_NODES}::test_a_drained_node_loses_its_tasks_and_gets_new_ones_when_active"
    ),
    "drain: the new task is prepared first, or runs first with order start-first": _yes(
        _SCENARIO.format("drain"), "Docker Swarm stops the old one first"
    ),
    "drain --wait": _yes(f"{_NODES}::test_the_parts_of_a_site_share_a_node_and_return_to_it"),
    "pause": _yes(f"{_FILTERS}::test_only_ready_and_active_nodes_are_accepted"),
    "labels": _yes("compat/test_swarm_commands.py::test_nodes_are_listed_and_updated"),
    "rm": _yes(f"{_COMMANDS}/test_nodes.py::test_only_a_worker_that_is_down_is_removed_without_force"),
    "ps": _yes("compat/test_listing_filters.py::test_both_clients_list_the_same_objects"),
    "constraints hold when labels change": _yes(
        f"{_NODES}::test_tasks_are_placed_by_labels_and_constraints"
    ),
}  # fmt: skip

FILES = {
    "stored encrypted": _yes(
        "e2e/services/test_secrets.py::test_files_have_owner_and_mode_and_are_only_on_nodes_that_need_them"
    ),
    "only on nodes with a task that needs them": _yes(
        "unit/cluster/dispatcher/test_assignments.py::test_a_node_gets_only_the_files_that_its_tasks_need"
    ),
    "in memory, with owner and mode": _yes(
        "integration/test_task_files.py::test_files_are_in_memory_with_owner_and_mode"
    ),
    "what is in use stays": _yes(
        f"{_COMMANDS}/test_secrets_configs.py::test_secrets_and_configs_in_use_cannot_be_removed"
    ),
    "templating drivers": _yes(
        "e2e/services/test_secrets.py::test_secrets_and_configs_of_a_compose_file_are_mounted",
        "golang",
    ),
    "templates in the language of Go": Row(
        "partly",
        "all but define, template, block, call and complex numbers",
        "unit/cluster/model/tasks/test_task_templates.py::test_templates_give_the_same_result_as_gos",
    ),
    "secrets of plugins": Row(
        "no", "501", f"{_COMMANDS}/test_secrets_configs.py::test_secrets_of_plugins_are_rejected"
    ),
}

API = {
    "the 43 operations": Row("partly", "all are served; the table above says what a few lack", _DOCKER_PY),
    "logs of services and tasks from every node": _yes(
        f"{_LOGS}::test_lines_of_all_hosts_are_in_one_log"
    ),
    "logs: multiplexed": _yes("unit/cluster/api/test_log_stream.py::test_lines_are_framed"),
    "logs: details": _yes("unit/cluster/api/test_log_stream.py::test_the_stream_equals_that_of_docker_swarm"),
    "logs: follow": _yes(
        f"{_LOGS}::test_a_followed_log_includes_new_tasks_and_survives_the_loss_of_a_node"
    ),
    "logs: since and tail": _yes(
        f"{_LOGS}::test_lines_of_all_hosts_are_in_one_log"
    ),
    "logs: an absent node gives a line": _yes(
        "unit/cluster/dispatcher/test_log_broker.py::test_an_absent_node_is_named_and_not_awaited"
    ),
    "events of the cluster among the engine's": _yes(
        "compat/test_events.py::test_past_events_of_cluster_and_engine_are_sorted_by_time"
    ),
    "filters in both forms": _yes("unit/cluster/api/test_filters.py::test_lists_and_maps_of_values_are_equivalent"),
    "lookup by name, ID and its beginning": _yes(
        f"{_COMMANDS}/test_lookup.py::test_an_id_takes_precedence_over_a_name_and_a_name_over_an_id_prefix"
    ),
    "update out of sequence": _yes(
        f"{_COMMANDS}/test_services.py::test_an_update_with_an_outdated_version_is_rejected"
    ),
    "only writes of specs move versions": _yes(
        "unit/cluster/store/test_transaction.py::test_observations_do_not_change_the_version_for_users"
    ),
    "logins at registries": _yes("e2e/images/test_registry.py::test_nodes_pull_with_the_credentials_of_the_service"),
    "digests": _yes(
        "e2e/images/test_registry.py::test_a_stack_is_pinned_and_keeps_its_images_without_the_registry",
        "asked for by clients; not by the server for those below API 1.30",
    ),
    "API versions 1.24 to 1.52": _yes(
        "compat/test_docker_sdk_swarm.py::test_every_api_version_creates_and_shows_a_service"
    ),
    "TCP with mutual TLS": _yes("compat/test_tcp.py::test_dockers_client_works_over_tls"),
    "plain containers in attachable networks": _yes(
        "e2e/networks/test_plain_containers.py::test_plain_containers_and_services_resolve_each_others_names"
    ),
    "followers answer like leaders": _yes(
        f"{_ROLES}::test_dockers_client_can_do_everything_through_a_follower"
    ),
}  # fmt: skip

COMMAND_LINE = {
    "service create and update": _yes(_ALL_OPTIONS, "all options of Docker's client but for Windows'"),
    "service inspect": _yes("compat/test_listing_templates.py::test_both_clients_print_the_same_text"),
    "service logs": _yes(f"{_LOGS}::test_lines_of_all_hosts_are_in_one_log"),
    "service rollback": _yes(
        f"{_SERVICE_COMMANDS}::test_a_service_is_rolled_back"
    ),
    "service rm": _yes(f"{_SERVICE_COMMANDS}::test_nodes_are_drained_promoted_and_demoted"),
    "node inspect": _yes("compat/test_listing_templates.py::test_both_clients_print_the_same_text"),
    "node promote and demote": _yes("e2e/manual/test_typed_commands.py::test_the_commands_for_remote_access_roles_recovery_and_removal_of_nodes_work"),
    "node ps": _yes("compat/test_listing_filters.py::test_both_clients_list_the_same_objects"),
    "node rm": _yes("e2e/nodes/test_membership.py::test_a_worker_that_leaves_removes_its_containers"),
    "node rebalance": _yes(f"{_SERVICE_COMMANDS}::test_tasks_are_rebalanced"),
    "secret ls, create, inspect, rm": _yes(
        f"{_CLI}/objects/test_secrets_and_configs.py::test_secrets_and_configs_are_created_listed_and_removed"
    ),
    "network ls, create, inspect, rm": _yes(f"{_SERVICE_COMMANDS}::test_networks_are_created_listed_and_removed"),
    "logs of a stack": _yes(f"{_SERVICE_COMMANDS}::test_logs_of_a_stack_are_those_of_its_services"),
    "completion": _yes(f"{_SERVICE_COMMANDS}::test_completion_scripts_are_printed", "bash, zsh, fish"),
    "--format wherever something is listed": _yes(
        f"{_SERVICE_COMMANDS}::test_every_listing_command_has_format_and_json"
    ),
    "--filter as with Docker's client": _yes(
        "compat/test_listing_filters.py::test_both_clients_list_the_same_objects"
    ),
    "progress in place on terminals": _yes(
        f"{_CLI}/test_commands.py::test_the_live_view_keeps_one_line_for_each_service"
    ),
    "plain lines in pipes": _yes(f"{_SERVICE_COMMANDS}::test_a_service_is_created_and_awaited"),
}  # fmt: skip

PARITY: dict[str, dict[str, Row]] = {
    "services": SERVICES,
    "updates and rollbacks": UPDATES,
    "restarts and healing": HEALING,
    "scheduler": SCHEDULER,
    "nodes": NODES,
    "secrets and configs": FILES,
    "Engine API": API,
    "command line": COMMAND_LINE,
}
"""By subject: what there is to do, and its row."""
