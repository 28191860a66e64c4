"""Looks up items and their public paths in rustdoc's JSON output for a set of crates."""

from collections.abc import Iterator
from typing import Any, NamedTuple

Json = Any
# An item's kind and the path of its definition, which identify it across crates.
Definition = tuple[str, ...]


class Export(NamedTuple):
    """A public path to an item."""

    path: str
    definition: Definition
    is_alias: bool


class Crates:
    """The rustdoc JSON of several crates, by crate name. IDs are local to each crate's JSON."""

    def __init__(self, documents: dict[str, Json]) -> None:
        self._documents = documents
        for crate, document in documents.items():
            # A private module has no path, but a glob re-export can refer to it.
            for item_id, item in document["index"].items():
                if "module" in item["inner"]:
                    entry = {"crate_id": 0, "kind": "module", "path": [crate, item_id]}
                    document["paths"].setdefault(item_id, entry)
        # The items that these crates define, each with its crate.
        self.items: dict[Definition, tuple[str, Json]] = {
            self.definition(crate, item_id): (crate, document["index"][item_id])
            for crate, document in documents.items()
            for item_id, entry in document["paths"].items()
            if entry["crate_id"] == 0 and item_id in document["index"]
        }

    def definition(self, crate: str, item_id: int | str) -> Definition:
        entry = self._documents[crate]["paths"][str(item_id)]
        return (entry["kind"], *entry["path"])

    def public(self, crate: str, item_ids: list[int | None]) -> list[Json]:
        """Returns the items with these IDs, except for private ones."""
        index = self._documents[crate]["index"]
        return [index[str(item_id)] for item_id in item_ids if str(item_id) in index]

    def alias(self, definition: Definition) -> tuple[str, Json] | None:
        """Returns the crate and body of a type alias that these crates define."""
        if definition[0] != "type_alias" or definition not in self.items:
            return None
        crate, item = self.items[definition]
        return crate, item["inner"]["type_alias"]

    def exports(self) -> Iterator[Export]:
        for crate, document in self._documents.items():
            yield from self._exports(self.definition(crate, document["root"]), crate, ())

    def _exports(
        self, module: Definition, prefix: str, parents: tuple[Definition, ...]
    ) -> Iterator[Export]:
        if module[0] != "module" or module in parents or module not in self.items:
            return
        crate, item = self.items[module]
        for child in self.public(crate, item["inner"]["module"]["items"]):
            entry = child["inner"].get("use", child)
            definition = self.definition(crate, entry["id"])
            path = prefix
            if not entry.get("is_glob"):
                path = f"{prefix}::{entry['name']}"
                renamed = self._renamed(definition)
                yield Export(path, renamed, is_alias=renamed != definition)
            yield from self._exports(definition, path, (*parents, module))

    def _renamed(self, definition: Definition) -> Definition:
        """Follows aliases that only rename a type, such as `type Old<T> = New<T>`."""
        if not (found := self.alias(definition)):
            return definition
        crate, alias = found
        if not (target := alias["type"].get("resolved_path")):
            return definition
        arguments = target["args"]["angle_bracketed"]["args"] if target["args"] else []
        forwarded = [it.get("lifetime") or it.get("type", {}).get("generic") for it in arguments]
        if forwarded != [parameter["name"] for parameter in alias["generics"]["params"]]:
            return definition
        return self._renamed(self.definition(crate, target["id"]))
