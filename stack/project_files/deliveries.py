"""Plans what a deployment brings to the volume of a path, and says what will arrive there.

A delivery is an archive of the project's files, which a service carries as a secret. The volume's
node unpacks it by rules that protect what containers have written
(`cluster.executor.fills.fill_rules`), so this module asks the node what it would do. A change that
the node would not apply is withheld. If it is an edit of the user's, it is a loss that the
deployment has to accept.

Each service gets an archive of the parts of the volume that it mounts. It keeps its running archive
(a `Fill`) if the new one would make no difference, so only a visible change restarts it. "Source"
means the files that are not known to be untracked by git: only these may arrive once containers
have written to the volume.
"""

import hashlib
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import starmap
from shlex import quote
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from stack.engine_api.content_digest import content_digest
from stack.engine_api.file_comparison import DIGEST_BYTES, Comparison
from stack.engine_api.host_paths import is_within, normal_path, overlap
from stack.engine_api.losses import Loss
from stack.engine_api.packs import PACKS_LABEL
from stack.engine_api.project_files import (
    FILES_LABEL,
    SOURCE_LABEL,
    Archive,
    Entry,
    Overwrite,
    Stored,
    pack_archive,
)
from stack.engine_api.volume_markers import OUTDATED_FILES
from stack.project_files.cluster import Answer, NodeAway, Question
from stack.project_files.content import LARGE, LARGE_READ_ONLY, WRITABLE, Content, Limits
from stack.project_files.facts import Fill
from stack.project_files.ignored_files import check_read_only, check_removed
from stack.project_files.layout import (
    Delivery,
    InVolume,
    Layout,
    some,
    without_content,
)
from stack.project_files.line_ends import say_broken_scripts
from stack.project_files.names import archive_key
from stack.project_files.node_files import check_replaced, node_labels
from stack.project_files.own_node import has_others_data, holds_data
from stack.project_files.two_places import FOR_EVER, passed_over_until
from stack.project_files.use_index import upwards
from stack.project_files.uses import Use
from stack.translate.stack_spec import FirstFill

_OVERWRITE_NS: Final = 3600 * 10**9
"""A task that starts later than this no longer obeys ``--overwrite``."""

_MOST_OPTIONS: Final = 5
"""If more files than this are withheld, the advice names their common directory instead."""

_KEPT_IN_VOLUME: Final = "are kept in volumes"

_Parts = tuple[str, ...]


def plan_deliveries(layout: Layout) -> None:
    """Add to a layout what each service brings to each volume; the nodes are asked all at once."""
    plans = [_Plan(layout, local, held) for local, held in layout.volumes()]
    questions = [question for plan in plans for question in plan.questions]
    answers = iter(layout.cluster.compare(questions))
    for plan in plans:
        plan.deliver(answers)
        plan.say()


def _services_by_parts(layout: Layout, local: str) -> dict[_Parts, list[str]]:
    """Group the services by the paths in a volume that they mount; () stands for all of it."""
    seen: dict[str, set[str]] = {}
    for use in (one for one in layout.uses_of(local) if one.is_enabled):
        inner = max(local, use.local, key=len)
        seen.setdefault(use.service.name, set()).add(_path_in(local, inner))
    found: dict[_Parts, list[str]] = {}
    for service, parts in seen.items():
        found.setdefault(() if "" in parts else tuple(sorted(parts)), []).append(service)
    return found


class _Offer(NamedTuple):
    """The archive `key` for the `services` that mount the same parts of a volume.

    `running` has the archives that it would replace. If these are `is_settled`, they stay whatever
    the node answers to the `question`.
    """

    key: str
    archive: Archive
    services: Sequence[str]
    running: list[Fill]
    is_settled: bool = False
    labels: Mapping[str, str] = {}
    question: Question | None = None

    @property
    def is_empty(self) -> bool:
        """Whether it has neither files nor an order to overwrite."""
        return self.archive.overwrite is None and Content(entries=self.archive.entries).is_empty


class _Plan:
    """The deliveries to one volume. Creating a plan reads the files, and may add to the layout."""

    def __init__(self, layout: Layout, local: str, held: InVolume) -> None:
        self._layout = layout
        self._local = local
        self._held = held
        self._path = layout.relative(local)
        uses = layout.uses_of(local)
        self._use: Use = next((one for one in uses if one.is_written), uses[0])
        self._known = None if held.taken else layout.known(held)
        self._fills = [one for one in layout.facts.fills if one.volume == held.name and one.archive]
        self._overwrite = self._overwrite_order()
        self._comparisons: list[Comparison] = []
        self._edits: list[str] = []  # the withheld paths that the user has changed
        self._is_node_away = False
        self._is_unused = False  # ``--use-volume`` has decided against the path on this machine
        self._is_beside_data = self._is_data_directory()
        self._entries = self._read()
        self._offers = list(starmap(self._offer, _services_by_parts(layout, local).items()))
        self.questions = [offer.question for offer in self._offers if offer.question]

    # -- what the project has ------------------------------------------------------------------

    def _read(self) -> tuple[Entry, ...]:
        """Return the entries that may be delivered, and plan a first fill for the others."""
        layout = self._layout
        if self._held.has_node_data:
            self._plan_first_fill()
        elif self._is_data_file():
            return ()  # the node would take an equal file for the project's, and replace it later
        if not self._held.is_copy and has_others_data(layout, self._local):
            content = self._as_committed()
        else:
            content = self._only_source() if self._is_beside_data else self._deliverable()
        return layout.with_mount_points(self._local, content.entries)

    def _is_data_file(self) -> bool:
        """Whether the path is a single file with containers' data, which the volume takes over.

        That is still so for the file that has stayed on this node after an earlier deployment.
        """
        layout = self._layout
        if not self._held.is_file or self._overwrite is not None:
            return False
        if self._held.taken is not None:
            return holds_data(layout, self._local)
        record = layout.records.get(self._local)
        if record is None or record.directory != self._local:
            return False
        if self._known is None or not self._known.has_data:
            return False
        node = layout.cluster.own_node(self._local)
        if isinstance(node, str) or node.id != record.node_id:
            return False
        if record.left_at:
            return layout.disk.has_untracked(self._local, ())
        # Until the copy is final, the volume of a file with settings seems to have data too.
        return holds_data(layout, self._local)

    def _is_data_directory(self) -> bool:
        """Whether the path on this machine holds containers' data beside the project's files.

        That is so if the volume takes it over, was made from it, or was chosen instead of it with
        ``--use-volume``. In the last case this adds a note to the layout, and sets `_is_unused`.
        """
        layout = self._layout
        held = self._held
        if held.taken is not None:
            return not held.is_file
        if held.has_node_data:
            return True
        record = layout.records.get(self._local)
        if self._known is None or record is None:
            return False
        is_recorded = record.directory == self._local and not held.is_file
        if not (is_recorded or record.passed_over or self._local in layout.passed_over):
            return False
        node = layout.cluster.own_node(self._local)
        if isinstance(node, str):
            return False
        was_taken = is_recorded and node.id == record.node_id
        if self._overwrite is not None:
            return was_taken and not record.left_at
        until_ns = passed_over_until(layout, self._local, node, self._local)
        if was_taken or until_ns != FOR_EVER:
            was_copied = until_ns > 0 and self._known.has_data and not held.is_file
            return was_taken or was_copied
        text = f"{layout.shown(self._local)} on {node.name} is not used, as --use-volume has chosen"
        layout.say("note", self._use, f"{text}: only its committed files are sent")
        self._is_unused = True
        return True

    def _deliverable(self) -> Content:
        """Return all files of the path if they can be delivered, and else those that git tracks.

        A database, a huge path or an unreadable one cannot. Then this plans a first fill or adds a
        note to the layout.
        """
        layout = self._layout
        content = self._whole()
        is_copied_once = content.is_large or content.is_database
        if self._held.is_copy or (self._overwrite and not content.is_large):
            is_copied_once = False
        if not (is_copied_once or content.problem):
            layout.say_left_out(self._use, content)
            say_broken_scripts(layout, self._use, content)
            return content
        if self._held.taken is not None:
            return Content()
        if is_copied_once:
            self._plan_first_fill()
        if self._known is not None:
            self._say_only_source(content, has_data=self._known.has_data)
        elif not is_copied_once:
            layout.refuse(self._use, self._local, content.problem)
        return self._only_source()

    def _whole(self) -> Content:
        if self._held.is_copy:
            return self._layout.read(self._local, LARGE_READ_ONLY)
        return self._read_with(WRITABLE, LARGE)

    def _only_source(self) -> Content:
        """Read the files that git tracks.

        In a directory with containers' data, a changed file counts as untracked, because a
        container may have changed it. If that data is not used, the file is read from git instead.
        """
        small = replace(WRITABLE, only_tracked=True, doubts_changes=self._is_beside_data)
        small = replace(small, prefers_committed=self._is_unused)
        large = replace(LARGE, only_tracked=True, doubts_changes=self._is_beside_data)
        content = self._read_with(small, large)
        if content.is_database:
            return Content()
        return replace(content, entries=_with_doubted_neighbours(content.entries))

    def _as_committed(self) -> Content:
        """Read the files that are as git has them, for a preview beside another stack's data."""
        self._layout.say_only_committed(self._use, self._local)
        if self._held.is_file:
            return Content(entries=(Entry(self._path, "", "file"),))
        small = replace(WRITABLE, only_tracked=True, doubts_changes=True)
        large = replace(LARGE, only_tracked=True, doubts_changes=True)
        entries = self._read_with(small, large).entries
        return Content(entries=tuple(one for one in entries if one.origin != "untracked"))

    def _read_with(self, small: Limits, large: Limits) -> Content:
        """Read the path within the `small` limits, and again within the `large` ones if needed."""
        content = self._layout.read(self._local, small)
        if content.is_large and not (content.problem or content.is_database):
            return self._layout.read(self._local, large)
        return content

    def _plan_first_fill(self) -> None:
        """Add a first fill to the layout: a plain copy of the path, made if the volume is new."""
        layout = self._layout
        use = self._use
        without = tuple(posixpath.relpath(one, self._local) for one in layout.below(self._local))
        fill = FirstFill(
            volume=self._held.name,
            path=self._path,
            source=self._local,
            place=f"{use.path.mark}: {use.path.key}",
            without=without,
            deployer=layout.disk.deployer,
        )
        layout.first_fills.append(fill)

    def _overwrite_order(self) -> Overwrite | None:
        """Return what ``--overwrite`` asks for in this volume; None if it names no path here."""
        layout = self._layout
        typed = map(layout.local, layout.choices.overwrite)
        paths = [
            _path_in(self._local, one) for one in typed if layout.holder_of(one) == self._local
        ]
        if not paths or self._held.is_copy:
            return None
        record = layout.records.get(self._local)
        if record is not None and record.left_at:
            for path in paths:
                self._refuse_if_put_away(path)
        now_ns = layout.cluster.now_ns()
        return Overwrite(paths=tuple(paths), id=f"{now_ns:x}", until=now_ns + _OVERWRITE_NS)

    def _refuse_if_put_away(self, path: str) -> None:
        """Keep ``--overwrite`` from taking files that the node has set aside for deleted ones."""
        layout = self._layout
        local = posixpath.normpath(posixpath.join(self._local, path))
        outdated = posixpath.normpath(posixpath.join(self._local, OUTDATED_FILES, path))
        if layout.disk.kind(local) != "file" and layout.disk.kind(outdated) != "missing":
            text = (
                f"--overwrite {layout.shown(local)} would delete data, as the files here were set"
                f" aside in {layout.shown(outdated)} when the data left"
            )
            instead = "move back those that the volume is to have, and remove that path"
            layout.say("error", self._use, text, instead)

    # -- what a service brings -----------------------------------------------------------------

    def _offer(self, parts: _Parts, services: Sequence[str]) -> _Offer:
        """Return the archive for the services that mount these parts, and what to ask about it."""
        entries = self._entries
        if parts:
            entries = tuple(one for one in entries if _is_seen(one.path, parts))
        overwrite = self._overwrite
        if overwrite and not any(_is_seen(one, parts) for one in overwrite.paths):
            overwrite = None
        archive = Archive(entries=entries, parts=parts, overwrite=overwrite)
        key = archive_key("fill-", (self._path, *parts))
        own = [one for one in self._fills if one.service in services]
        running = own or [one for one in self._fills if one.archive == key]
        offer = _Offer(key, archive, services, running)
        if offer.is_empty:
            return offer
        has_data = self._known is not None and self._known.has_data
        if running and self._has_same_bytes(running, archive):
            question = self._question(archive) if has_data and not self._held.is_copy else None
            return offer._replace(is_settled=True, question=question)
        labels = self._digests(entries)
        is_same = bool(running) and all(
            labels.items() <= self._labels_of(one).items() for one in running
        )
        if is_same and overwrite is None and (self._held.is_copy or not has_data):
            return offer._replace(labels=labels)
        is_new_copy = self._held.is_copy and not running
        return offer._replace(
            labels=labels, question=None if is_new_copy else self._question(archive)
        )

    def _question(self, archive: Archive) -> Question | None:
        """Return what to ask the volume's node about an archive; None if there is nothing to ask.

        Containers cannot write to the copy of a large read-only path. So all that matters there is
        whether it would lose files that git ignores.
        """
        held = self._held
        if not held.is_copy:
            listed = replace(archive, entries=tuple(map(_as_compared, archive.entries)))
            return Question(held.name, self._path, listed) if self._known else None
        if held.is_file or not self._layout.disk.is_in_checkout(self._local):
            return None
        names = tuple(replace(one, stored=None) for one in archive.entries)
        return Question(held.name, self._path, replace(archive, entries=names), only_names=True)

    def deliver(self, answers: Iterator[Answer]) -> None:
        """Record in the layout which archive each service gets, if any.

        It takes one of the `answers` for each of its `questions`.
        """
        for offer in self._offers:
            if offer.is_empty:
                kept = offer.running
                new = None if kept else self._directories(offer.key, offer.archive)
            else:
                kept, new = self._kept_or_new(offer, next(answers) if offer.question else None)
            for service in offer.services:
                own = (one for one in kept if one.service == service)
                fill = next(own, kept[0] if kept else None)
                delivery = Delivery(fill.archive, secret=fill.secret) if fill else new
                if delivery is not None:
                    self._layout.deliveries[service, self._held.name] = delivery

    def _directories(self, key: str, archive: Archive) -> Delivery | None:
        """Return the empty directories of a path without files, if a new volume needs them."""
        entries = tuple(one for one in archive.entries if one.kind == "directory")
        is_needed = len(entries) > 1 or any(one.mode or one.owner for one in entries)
        is_running = self._held.name in self._layout.facts.mounted
        runs_without_archive = is_running and not self._fills
        if not is_needed or runs_without_archive or self._held.taken:
            return None
        return Delivery(key, pack_archive(replace(archive, entries=entries)))

    def _kept_or_new(self, offer: _Offer, answer: Answer) -> tuple[list[Fill], Delivery | None]:
        """Return the running archives if they are as good as the new one, or else the new one.

        The new archive includes the untracked files. Otherwise the node would take them for deleted
        if the containers' files are gone when the task starts, as happens with a lock file.
        """
        running = offer.running
        comparison = self._comparison_in(answer)
        if offer.is_settled:
            return running, None
        archive = _bound_to(offer.archive, comparison)
        labels = dict(offer.labels)
        sent = {self._labels_of(one).get(SOURCE_LABEL) for one in running}
        if sent != {labels[SOURCE_LABEL]}:
            self._edits += self._edits_in(archive, comparison)
        if archive.overwrite is None:
            if running and all(self._is_as_good(one, labels, comparison) for one in running):
                return running, None
            if not running and self._is_needless(archive, comparison):
                return [], None
        if self._held.is_copy and isinstance(answer, Comparison):
            check_read_only(self._layout, self._use, self._local, answer.removed, self._entries)
        if self._held.is_file and not self._held.is_copy and comparison.content != "written":
            if archive.overwrite is None:
                check_replaced(self._layout, self._use, self._local, map(self._labels_of, running))
            labels |= node_labels(self._layout, self._local)
        return [], self._packed(offer.key, archive, labels)

    def _edits_in(self, archive: Archive, comparison: Comparison) -> list[str]:
        """Return the withheld paths, except those that differ only by what containers wrote.

        A volume that began with a node's files has never seen the committed version of a file that
        a container had changed there. That version is no edit. Neither is an empty file, which only
        keeps Docker from mounting a directory in its place.
        """
        files = (one for one in archive.entries if one.kind == "file" and one.stored is None)
        empty = {normal_path(f"{one.top}/{one.path}") for one in files if not one.content}
        unedited = set()
        for path in comparison.never_sent if self._was_on_node() else ():
            local = self._local if self._held.is_file else posixpath.join(self._local, path)
            is_empty = normal_path(self._layout.relative(local)) in empty
            if is_empty or not self._layout.disk.has_untracked(local, ()):
                unedited.add(path)
        return [path for path in comparison.withheld if path not in unedited]

    def _is_as_good(self, fill: Fill, labels: dict[str, str], comparison: Comparison) -> bool:
        """Whether a running archive gives containers what one with these labels would."""
        manifest = self._labels_of(fill).get(PACKS_LABEL)
        if manifest is not None and manifest not in self._layout.cluster.stored_blobs():
            return False
        label = SOURCE_LABEL if comparison.content == "written" else FILES_LABEL
        digest = self._labels_of(fill).get(label)
        if digest == labels[label]:
            return True
        if fill.secret in self._layout.facts.arriving:
            return False  # its archive may yet change the files that were compared
        has_no_digest = digest is None  # a secret that 0.4.0 has stored
        # A stored digest may lack the changed files of an unused directory.
        may_lack_files = self._is_unused and comparison.content == "written"
        may_differ = has_no_digest or may_lack_files or bool(comparison.withheld)
        return may_differ and _changes_nothing(comparison)

    def _is_needless(self, archive: Archive, comparison: Comparison) -> bool:
        """Whether services need no archive, as it would add nothing to a written volume."""
        if comparison.content != "written":
            return False
        source = tuple(one for one in archive.entries if one.origin != "untracked")
        is_running = self._held.name in self._layout.facts.mounted
        return Content(entries=source).is_empty or (is_running and _changes_nothing(comparison))

    def _comparison_in(self, answer: Answer) -> Comparison:
        """Return what an archive would change in a writable volume, and keep that for `say`.

        Returns an empty comparison if there was nobody to ask or no answer.
        """
        if self._held.is_copy or answer is None:
            return Comparison()
        if isinstance(answer, NodeAway):  # the node protects the data on delivery all the same
            self._is_node_away = True
            return Comparison()
        self._comparisons.append(answer)
        return answer

    def _packed(self, key: str, archive: Archive, labels: dict[str, str]) -> Delivery:
        """Return the delivery of an archive; the blobs of a large one are added to the layout.

        An archive also counts as large if the deployment's request has no room left for it.
        """
        layout = self._layout
        if not any(one.stored for one in archive.entries):
            content = pack_archive(archive)
            if len(content) <= layout.room_bytes or not archive.entries:
                layout.room_bytes -= len(content)
                return Delivery(key, content, labels)
            archive = replace(archive, entries=tuple(map(without_content, archive.entries)))
        if not layout.is_deployed:
            return self._unpacked(key, archive, labels)
        packed = layout.disk.packed(layout.compose.name, self._local, archive)
        layout.packs.append(packed)
        layout.room_bytes -= len(packed.archive)
        return Delivery(key, packed.archive, {**labels, **packed.labels})

    def _unpacked(self, key: str, archive: Archive, labels: dict[str, str]) -> Delivery:
        """Return a delivery that stands for that of a large archive, and is only shown."""
        layout = self._layout
        for name, secret in layout.facts.secrets.items():
            has_same_files = labels.items() <= (secret["Spec"].get("Labels") or {}).items()
            if has_same_files and archive.overwrite is None:  # packing would give this secret
                return Delivery(key, secret=name)
        content = layout.disk.stand_in(archive)
        layout.room_bytes -= len(content)
        return Delivery(key, content, labels)

    def _has_same_bytes(self, running: Iterable[Fill], archive: Archive) -> bool:
        """Whether a small archive is the running one, which is found without a slow digest."""
        if any(one.stored for one in archive.entries):
            return False
        secrets = self._layout.facts.secrets
        checksums = {secrets.get(fill.secret, {}).get("Checksum") for fill in running}
        return checksums == {hashlib.sha256(pack_archive(archive)).hexdigest()}

    def _labels_of(self, fill: Fill) -> dict[str, str]:
        secret = self._layout.facts.secrets.get(fill.secret)
        return dict(secret["Spec"].get("Labels") or {}) if secret else {}

    def _digests(self, entries: Sequence[Entry]) -> dict[str, str]:
        source = [one for one in entries if one.origin != "untracked"]
        of_all = self._digest(entries)
        of_source = of_all if len(source) == len(entries) else self._digest(source)
        return {FILES_LABEL: of_all, SOURCE_LABEL: of_source}

    def _digest(self, entries: Iterable[Entry]) -> str:
        """Return a digest of what containers see of some entries.

        It is slow to compute on purpose, so that guessing a file's content from it is slow too.
        """
        seen = (replace(without_content(one), origin="") for one in entries)
        listed = hashlib.sha256(msgspec.msgpack.encode(sorted(seen, key=lambda one: one.path)))
        return content_digest(listed.digest(), f"{self._held.name} files", "")

    # -- what is said --------------------------------------------------------------------------

    def say(self) -> None:
        """Say what the path is, and which files do not arrive, are removed or are overwritten."""
        layout = self._layout
        use = self._use
        if self._held.taken is None:
            layout.say(
                "note",
                use,
                self._describe_volume(),
                news=self._held.name not in layout.facts.mounted,
                kind=_KEPT_IN_VOLUME,
            )
        found = self._comparisons
        if self._known and self._known.has_data and not found:
            self._say_unanswered()
        gone = [path for one in found for path in one.removed]
        check_removed(layout, use, self._local, gone, self._entries)
        if removed := self._shown(gone):
            layout.say("note", use, f"{some(removed)}: removed, as the project no longer has that")
        if kept := self._shown(path for one in found for path in one.kept):
            self._say_kept(kept)
        for path in self._shown(path for one in found for path in one.overwritten):
            layout.say("note", use, f"{path}: --overwrite discards what containers have written")
        if source := self._shown(path for one in found for path in one.withheld):
            in_the_way = self._shown(path for one in found for path in one.in_the_way)
            have = "may have" if self._was_on_node() else "have"
            why = f"containers {have} written {some(in_the_way) or 'there'}"
            if edits := self._shown(self._edits):
                text = ": ".join(self._about_withheld(source, why))
                layout.withheld[self._held.name] = self._losses_of(edits, text)
            else:
                layout.say("warning", use, *self._about_withheld(source, why), harmless=False)
        if untracked := self._shown(path for one in found for path in one.untracked):
            why = "git does not track that, and containers have written to the volume"
            layout.say("warning", use, *self._about_withheld(untracked, why), harmless=True)

    def _was_on_node(self) -> bool:
        """Whether the volume began with a node's files, of which nobody knows who wrote them."""
        record = self._layout.records.get(self._local)
        return record is not None and bool(record.directory)

    def _say_unanswered(self) -> None:
        """Say that the node of a volume with data has not told what a delivery would do."""
        layout = self._layout
        volume = layout.place_of(self._held.name)
        if self._overwrite:
            text = f"--overwrite: the node of {volume} does not answer"
            layout.say("error", self._use, text, "see `stack node ls`")
        elif self._is_node_away:
            text = (
                f"changes in {layout.shown(self._local)} may not arrive, as the node of"
                f" {volume} does not answer, and containers have written there"
            )
            instead = "deploy again when it is back, to see which files are withheld"
            layout.say("warning", self._use, text, instead, harmless=True)

    def _describe_volume(self) -> str:
        shown = self._layout.shown(self._local)
        name = self._held.name
        if self._held.is_copy:
            return f"{shown} is large, so each node that needs it has a copy in the volume {name}"
        text = f"{shown} is kept in the volume {name}"
        if self._known is None and any(one.volume == name for one in self._layout.first_fills):
            return f"{text}, which is filled once from here and belongs to the cluster"
        if Content(entries=self._entries).is_empty or (self._known and self._known.has_data):
            return f"{text}, which belongs to the cluster"
        return f"{text}, and belongs to the project until a container writes to it"

    def _say_kept(self, paths: list[str]) -> None:
        """Name the files that stay in the volume although the project no longer has them."""
        text = (
            f"the removal of {some(paths)} will not arrive in the volume {self._held.name}, as"
            " containers may have written that"
        )
        instead = f"to delete a file there, run `stack deploy --overwrite {quote(paths[0])}`"
        self._layout.say("warning", self._use, text, instead, harmless=True)

    def _losses_of(self, edits: list[str], text: str) -> tuple[Loss, ...]:
        """Return the losses of withheld edits; a directory of the volume accepts all below it."""
        layout = self._layout
        losses = []
        for name in self._as_options(edits):
            above = (one for one in upwards(layout.local(name)) if is_within(one, self._local))
            names = (form(one) for one in above for form in (layout.shown, layout.relative))
            losses.append(Loss("setting", name, text, tuple(names)))
        return tuple(losses)

    def _as_options(self, paths: list[str]) -> list[str]:
        """Return the values by which options name some files."""
        if len(paths) <= _MOST_OPTIONS:
            return paths
        common = posixpath.commonpath([self._layout.local(one) for one in paths])
        return [self._layout.shown(common)]

    def _about_withheld(self, paths: list[str], why: str) -> tuple[str, str]:
        """Return the words for files that do not arrive, and for the way to send them."""
        options = [f"--overwrite {quote(one)}" for one in self._as_options(paths)]
        text = f"{some(paths)} will not arrive in the volume {self._held.name}, as {why}"
        instead = (
            f"if the files here are to replace what it has, run `stack deploy {' '.join(options)}`;"
            " with --dry-run it lists what is lost"
        )
        if self._was_on_node():
            instead += "; if containers only read the path, add :ro to its mount"
        return text, instead

    def _say_only_source(self, content: Content, *, has_data: bool) -> None:
        """Say why an existing volume gets no more of a path than what git tracks."""
        why = content.problem or ("is a database" if content.is_database else f"has over {LARGE}")
        text = f"{self._layout.shown(self._local)} {why} here, so only files that git tracks arrive"
        instead = f"`stack volume load {self._held.name} --plain` replaces the volume's files"
        if self._overwrite is not None:
            self._layout.say("error", self._use, f"{text}, even with --overwrite", instead)
        elif content.is_database and has_data:
            is_mounted = self._held.name in self._layout.facts.mounted
            self._layout.say("note", self._use, text, instead, news=not is_mounted)
        else:
            self._layout.say("warning", self._use, text, instead, harmless=has_data)

    def _shown(self, paths: Iterable[str]) -> list[str]:
        """Return paths in the volume as users write them."""
        if self._held.is_file:
            return [self._layout.shown(self._local)] if list(paths) else []
        inside = (posixpath.join(self._local, one) for one in dict.fromkeys(paths))
        return [self._layout.shown(one) for one in inside]


def _as_compared(entry: Entry) -> Entry:
    """Return an entry with as much of a file's digest as a node compares."""
    entry = without_content(entry)
    if entry.stored is None:
        return entry
    return replace(
        entry, stored=Stored(entry.stored.sha256[:DIGEST_BYTES], entry.stored.size_bytes)
    )


def _path_in(volume: str, local: str) -> str:
    return local.removeprefix(volume).lstrip("/")


def _is_seen(path: str, parts: _Parts) -> bool:
    """Whether a path in a volume is at, below or above one of some parts."""
    return not parts or any(overlap(f"/{path}", f"/{one}") for one in parts)


def _with_doubted_neighbours(entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
    """Mark as untracked all files in a directory with a changed file: they may belong together."""
    files = [one for one in entries if one.kind == "file"]
    changed_in = {posixpath.dirname(one.path) for one in files if one.origin == "untracked"}
    doubted = {one.path for one in files if posixpath.dirname(one.path) in changed_in}
    return tuple(
        replace(one, origin="untracked") if one.path in doubted else one for one in entries
    )


def _bound_to(archive: Archive, comparison: Comparison) -> Archive:
    """Limit ``--overwrite`` to the data that was compared, and drop it if none was.

    So it discards only files that were listed to the user.
    """
    if archive.overwrite is None or not comparison.place:
        return replace(archive, overwrite=None)
    return replace(archive, overwrite=replace(archive.overwrite, place=comparison.place))


def _changes_nothing(comparison: Comparison) -> bool:
    """Whether the node has answered that a delivery would leave the volume as it is."""
    has_changes = comparison.changed or comparison.removed or comparison.overwritten
    return bool(comparison.content) and not has_changes
