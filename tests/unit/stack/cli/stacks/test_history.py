"""``stack history`` names the images that each revision has brought."""

from tests.unit.stack.cli.command_line import Cli


def test_only_new_images_are_in_the_table(cli: Cli) -> None:
    def revision(number: int, digit: str) -> dict[str, object]:
        images = {"db": "db:1", "web": f"web:latest@sha256:{digit * 64}"}
        services = [{"Name": name, "Image": image} for name, image in images.items()]
        when = {"Number": number, "CreatedAt": "2026-01-01T00:00:00Z"}
        return {**when, "Author": "ann", "Message": "", "Services": services}

    others, revisions = cli.engine.answer, [revision(3, "b"), revision(2, "b"), revision(1, "a")]

    def answer(method, path, query, body):
        if "/stacks/" not in path:
            return others(method, path, query, body)
        return revisions if path.endswith("/revisions") else {}

    cli.engine.answer = answer
    shown = [line.partition(" ann ")[2].split() for line in cli("history").splitlines()[1:]]
    assert shown == [["2"], ["2", "web:latest@bbbbbbb"], ["2", "db:1,", "web:latest@aaaaaaa"]]
    assert cli("history", "--format", "{{.Images}}") == "db:1, web:latest\n" * 3
