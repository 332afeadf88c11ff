"""An immutable table with secondary indexes; `state` has one for each kind of object.

Objects and indexes are in immutable maps (`plain_map`). A changed table shares most of their parts
with the previous one, which stays valid.

Reads and changes are abort points (`cluster.model.abort_flag`), and so is each write of a
transaction, which changes a table.
"""

from collections.abc import Callable, Iterator, Mapping

from cluster.model.abort_flag import abort_if_asked
from cluster.store.change import StoredObject
from cluster.store.plain_map import Map

type IndexKeys[O: StoredObject] = Callable[[O], tuple[str, ...]]
"""Returns the keys of an object in an index."""


class Table[O: StoredObject]:
    """Objects by ID, with indexes by other keys."""

    __slots__ = ("_index_keys", "_indexes", "_objects")

    def __init__(
        self,
        index_keys: Mapping[str, IndexKeys[O]],
        objects: Map[str, O] | None = None,
        indexes: Map[str, Map[str, Map[str, None]]] | None = None,
    ) -> None:
        """Create a table; `index_keys` maps the name of each index to the function for its keys."""
        self._index_keys = index_keys
        self._objects: Map[str, O] = Map() if objects is None else objects
        self._indexes: Map[str, Map[str, Map[str, None]]] = (
            Map({name: Map() for name in index_keys}) if indexes is None else indexes
        )

    def __len__(self) -> int:
        return len(self._objects)

    def __contains__(self, object_id: str) -> bool:
        return object_id in self._objects

    def __iter__(self) -> Iterator[O]:
        """Iterate over all objects in the order of their IDs."""
        for object_id in sorted(self._objects):
            abort_if_asked()
            yield self._objects[object_id]

    def get(self, object_id: str) -> O | None:
        """Return the object of that ID, or None."""
        abort_if_asked()
        return self._objects.get(object_id)

    def ids(self, index: str, key: str) -> list[str]:
        """Return the IDs under `key` of an index, sorted."""
        abort_if_asked()
        return sorted(self._indexes[index].get(key, Map()))

    def find(self, index: str, key: str) -> list[O]:
        """Return the objects under `key` of an index, sorted by ID."""
        return [self._objects[object_id] for object_id in self.ids(index, key)]

    def each(self, index: str, key: str) -> Iterator[O]:
        """Iterate over the objects under `key` in any order, for a search that may end early."""
        abort_if_asked()
        return map(self._objects.__getitem__, self._indexes[index].get(key, ()))

    def count(self, index: str, key: str) -> int:
        """Return the number of objects under `key` of an index."""
        return len(self._indexes[index].get(key, Map()))

    def index(self, name: str) -> Map[str, Map[str, None]]:
        """Return an index: the IDs under each key that has any.

        The map of IDs under a key stays the same Python object until an ID is added or removed.
        """
        return self._indexes[name]

    def put(self, item: O) -> Table[O]:
        """Return a table with `item`, which replaces any object with the same ID."""
        abort_if_asked()
        old = self._objects.get(item.id)
        indexes = self._indexes
        for name, keys_of in self._index_keys.items():
            before = () if old is None else keys_of(old)
            after = keys_of(item)
            if before == after:
                continue
            index = indexes[name]
            index = _drop(index, item.id, before)
            for key in after:
                index = index.set(key, index.get(key, Map()).set(item.id, None))
            indexes = indexes.set(name, index)
        return Table(self._index_keys, self._objects.set(item.id, item), indexes)

    def remove(self, object_id: str) -> Table[O]:
        """Return a table without the object with this ID.

        Raises:
            KeyError: the object does not exist.
        """
        abort_if_asked()
        old = self._objects[object_id]
        indexes = self._indexes
        for name, keys_of in self._index_keys.items():
            indexes = indexes.set(name, _drop(indexes[name], object_id, keys_of(old)))
        return Table(self._index_keys, self._objects.delete(object_id), indexes)


def _drop(
    index: Map[str, Map[str, None]], object_id: str, keys: tuple[str, ...]
) -> Map[str, Map[str, None]]:
    for key in keys:
        members = index[key].delete(object_id)
        index = index.set(key, members) if len(members) else index.delete(key)
    return index
