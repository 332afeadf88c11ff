"""What the Action makes of its inputs and of the client's output; `tests/e2e` runs the real client."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stack.console.output.deploy_output import Output
from stack.deploy.events import AddressEvent, PreviewEvent
from tests.support.github_action import ACTION, ROOT, Job, run_action


def job(directory: Path, client: str, **inputs: str) -> Job:
    copy = directory / "action"
    shutil.copytree(ROOT / "packaging/ci", copy / "packaging/ci")
    (program := copy / ".client/stackyard").parent.mkdir()
    program.write_text(f'#!/bin/sh\n[ "$1" != --version ] || exit 0\n{client}\n')
    program.chmod(0o755)
    return run_action(copy, copy, {"token": "stk_a_b", **inputs})


def test_inputs_become_arguments_and_never_code(tmp_path: Path) -> None:
    assert not any("${{" in step.get("run", "") for step in ACTION["runs"]["steps"])
    inputs = {"files": "my app.yml\n*\n", "stack": "$(echo x)", "options": "--profile=a; b"}
    done = job(tmp_path, 'printf "%s\\n" "$@"', **inputs)
    assert done.log.splitlines()[1:-1] == [
        *("deploy", "--atomic", "--require-variables", "--output=plain", "--timeout=10m"),
        "--wait-lock=10m",
        *("--build", "--store-images", "--compose-file=my app.yml", "--compose-file=*"),
        *("--profile=a; b", "--", "$(echo x)"),
    ]


def test_addresses_are_in_the_summary_and_the_outputs(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for url in ("https://a.test", "https://b.test/api"):
        Output().show(AddressEvent(service="shop_web", url=url, target="port 80"))
    done = job(tmp_path, f"printf '{capsys.readouterr().out}'", stack="shop")
    assert done.summary == "## Deployed: shop\n\n- <https://a.test>\n- <https://b.test/api>\n"
    assert done.outputs == "url=https://a.test\nexit-code=0\n"


def test_a_failure_is_annotated_and_logs_are_no_commands(tmp_path: Path) -> None:
    done = job(tmp_path, "printf '::notice::log\\nerror: 100%%\\nfull\\n' >&2; exit 3")
    stop, *_, resume, annotation = done.log.splitlines()
    assert resume == f"::{stop.removeprefix('::stop-commands::')}::"
    assert (done.code, annotation) == (3, "::error title=Rolled back::error: 100%25%0Afull")
    assert "### Reason\n\n    ::notice::log\n" in done.summary


def test_a_refusal_says_which_input_accepts_its_losses(tmp_path: Path) -> None:
    said = (
        "error: lost\\n  stack deploy --atomic --accept shop_data --accept './my data' -- shop\\n"
    )
    done = job(tmp_path, f'printf "{said}" >&2; exit 1')
    assert done.code == 1
    assert done.summary.endswith("    --accept=shop_data\n    --accept=./my data\n")


def test_the_summary_of_a_failure_has_the_warnings_and_no_successful_build(tmp_path: Path) -> None:
    said = "warning: early\nStep 1/1\nshop-web: pushed, 0 B sent\nerror: crashed"
    assert job(tmp_path, f"echo '{said}' >&2; exit 3").summary == (
        "## Rolled back\n\n### Reason\n\n    error: crashed\n\n### Warnings\n\n    early\n"
    )


@pytest.mark.parametrize(
    ("inputs", "reason"),
    [
        ({"token": ""}, "token is empty"),
        ({"prune": "yes"}, "prune: 'yes'"),
        ({"preview": "pr-17", "stack": "shop"}, "preview: 'pr-17'"),
        ({"preview": "", "stack": "shop"}, "preview: ''"),
        ({"preview": "true"}, "a name of its own"),
        ({"remove": "true", "stack": "shop"}, "only a preview is removed"),
        ({"remove": "closed", "preview": "true", "stack": "shop-pr-1"}, "remove: 'closed'"),
    ],
)
def test_a_wrong_input_deploys_nothing(tmp_path: Path, inputs: dict[str, str], reason: str) -> None:
    done = job(tmp_path, "exit 0", **inputs)
    assert done.code == 2
    assert reason in done.summary


ECHO = 'printf "%s\\n" "$@"'


def test_the_inputs_of_a_preview_become_arguments(tmp_path: Path) -> None:
    inputs = {"expires": "12h", "preview-domain": "example.net", "data-from": "shop-staging"}
    done = job(tmp_path, ECHO, stack="shop-pr-17", preview="true", **inputs)
    assert done.log.splitlines()[7:-1] == [
        *("--preview", "--expires=12h", "--preview-domain=example.net", "--data-from=shop-staging"),
        *("--build", "--store-images", "--", "shop-pr-17"),
    ]


def test_a_closed_pull_request_removes_only_a_preview(tmp_path: Path) -> None:
    done = job(tmp_path, ECHO, stack="shop-pr-17", preview="true", remove="true", expires="1d")
    assert done.log.splitlines()[1:-1] == ["rm", "--preview", "--", "shop-pr-17"]
    assert done.summary.startswith("## Removed: shop-pr-17\n")


def test_any_branch_gives_a_valid_name_of_its_own(tmp_path: Path) -> None:
    branches = ("a-b", "a/b", "A-b", "a_b", "$(id)`id`", "x\nurl=evil", "ü", "x" * 99, "x" * 98, "")
    names = []
    for number, stack in enumerate((*(f"shop-{one}" for one in branches), "--prune", "///")):
        done = job(tmp_path / str(number), ECHO, stack=stack, preview="true")
        name = done.log.splitlines()[-2]
        assert re.fullmatch("[a-z0-9][a-z0-9-]{0,38}[a-z0-9]", name), stack
        assert name.startswith("shop-") == stack.startswith("shop-")
        assert done.outputs == f"stack={name}\nurl=\nexit-code=0\n"
        names.append(name)
    assert names[0] == "shop-a-b"
    assert len(set(names)) == len(names)


def test_the_summary_of_a_preview_has_its_address_and_expiry(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    Output().show(AddressEvent(service="pr_web", url="https://pr.a.test", target="port 80"))
    Output().show(PreviewEvent(stack="pr", expires_at="2027-01-02T03:04:05.678Z"))
    done = job(tmp_path, f"printf '{capsys.readouterr().out}'", stack="pr", preview="true")
    assert done.summary == (
        "## Deployed: pr\n\n- <https://pr.a.test>\n\n"
        "Preview pr expires at 2027-01-02 03:04:05 UTC, with its data.\n"
    )
    assert "url=https://pr.a.test\n" in done.outputs


def runner_with(directory: Path, **pythons: str) -> dict[str, str]:
    """Return the variables of a runner that has only these Pythons.

    Each is the real one, after the given statement has changed it.
    """
    programs = directory / "bin"
    programs.mkdir()
    for name in ("bash", "cat", "dirname"):
        (programs / name).symlink_to(shutil.which(name) or name)
    for name, change in pythons.items():
        (programs / name).write_text(
            '#!/bin/sh\n[ "$2" = -c ] || exit 1\n'
            f'exec {sys.executable} -I -c "import sys; {change}; $3"\n'
        )
        (programs / name).chmod(0o755)
    return {"PATH": str(programs)}


OLD = "sys.version_info = (3, 14, 8)"
WITHOUT_VENV = "sys.modules['ensurepip'] = None"


@pytest.mark.parametrize("pythons", [{}, {"python3": OLD}, {"python3": WITHOUT_VENV}])
def test_a_runner_without_a_usable_python_is_told_what_to_install(
    tmp_path: Path, pythons: dict[str, str]
) -> None:
    copy = tmp_path / "action"
    shutil.copytree(ROOT / "packaging/ci", copy / "packaging/ci")
    variables = runner_with(tmp_path, **pythons)
    done = run_action(copy, copy, {"token": "stk_a_b"}, variables=variables)
    assert done.code == 2
    assert "uv python install 3.15" in done.log


def test_a_newer_python_beside_an_old_default_is_found(tmp_path: Path) -> None:
    variables = runner_with(tmp_path, **{"python3": OLD, "python3.15": "pass"})
    found = subprocess.check_output(
        [ROOT / "packaging/ci/find-python.sh"], env=variables, text=True
    )
    assert found == f"{tmp_path}/bin/python3.15\n"


@pytest.mark.parametrize("has_venv", [True, False])
def test_a_python_of_the_tool_cache_gets_its_library_path(tmp_path: Path, has_venv: bool) -> None:
    """The program below stands for a build that finds its shared library only through that path."""
    copy = tmp_path / "action"
    shutil.copytree(ROOT / "packaging/ci", copy / "packaging/ci")
    python = tmp_path / "tool cache/x64/bin/python"
    python.parent.mkdir(parents=True)
    python.write_text(f"""#!/bin/bash
        [[ $LD_LIBRARY_PATH == '{tmp_path}/tool cache/x64/lib'* ]] || exit 127
        case $* in
            *ensurepip*) exit {int(not has_venv)} ;;
            *'-m venv'*) mkdir -p "${{@: -1}}/bin" && cp "$0" "${{@: -1}}/bin/python" ;;
            '-I -m pip'*) exit {int(not has_venv)} ;;
        esac""")
    python.chmod(0o755)
    variables = {"STACKYARD_PYTHON": str(python), "RUNNER_TOOL_CACHE": f"{tmp_path}/tool cache"}
    subprocess.run([copy / "packaging/ci/install.sh"], env=variables, check=True)
    subprocess.run([copy / ".client/stackyard", "ls"], env={}, check=True)


@pytest.mark.parametrize("services", ["web,migrate", "web migrate", "web\nmigrate\n"])
def test_build_may_name_the_services_to_build(tmp_path: Path, services: str) -> None:
    arguments = job(tmp_path, 'printf "%s\\n" "$@"', build=services).log.splitlines()
    builds = [one for one in arguments if "build" in one]
    assert builds == ["--build-only=web", "--build-only=migrate"]
