"""Whether a node has applied a state to its networks, as its session knows."""

from cluster.dispatcher.session import Session
from cluster.model.ids import NetworkId, NodeId

FRONT, BACK = NetworkId("front"), NetworkId("back")


def session_after(*, state: int, view: int) -> Session:
    session = Session(NodeId("a"), "s1", "key")
    session.note_sent(state, view)
    return session


def test_a_state_is_applied_once_its_view_is_acknowledged() -> None:
    session = session_after(state=7, view=7)
    assert not session.has_applied(7, [FRONT])
    session.note_applied(7)
    assert session.has_applied(7, [FRONT])
    assert not session.has_applied(8, [FRONT])


def test_a_state_with_an_unchanged_view_needs_no_acknowledgement() -> None:
    session = session_after(state=7, view=7)
    session.note_applied(7)
    session.note_sent(9, 7)
    assert session.has_applied(9, [FRONT])


def test_an_acknowledged_view_counts_while_the_next_one_is_in_transit() -> None:
    session = session_after(state=7, view=7)
    session.note_sent(8, 8)
    session.note_applied(7)
    assert session.has_applied(7, [FRONT])
    assert not session.has_applied(8, [FRONT])


def test_an_acknowledgement_from_before_a_restore_is_ignored() -> None:
    session = session_after(state=7, view=7)
    session.note_applied(900)
    assert not session.has_applied(7, [FRONT])


def test_a_failed_network_counts_as_not_applied() -> None:
    session = session_after(state=7, view=7)
    session.note_applied(7, [BACK])
    assert session.has_applied(7, [FRONT])
    assert not session.has_applied(7, [FRONT, BACK])
    session.note_sent(8, 8)
    session.note_applied(8, [BACK])
    assert not session.has_applied(7, [BACK])
    session.note_applied(8)
    assert session.has_applied(8, [BACK])
