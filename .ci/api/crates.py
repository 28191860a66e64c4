"""Looks up items and their public paths in rustdoc's JSON output for a set of crates."""

from collections.abc import Iterator
from typing import Any, NamedTuple

Json = Any
# An item's kind and the path of its definition, which identify it across crates.
Definition = tuple[str, ...]

# Crates that only Pico's own crates depend on. Their items are part of the API only where another
# crate re-exports them.
INNER_CRATES = {"pico_cli", "pico_io"}


class Export(NamedTuple):
    """A public path to an item."""

    path: str
    definition: Definition
    is_alias: bool
    # Whether the item, its re-export or a module in the path has `#[doc(hidden)]`.
    is_hidden: bool

    @property
    def is_internal(self) -> bool:
        """Whether the path is in an inner crate or in an `internal` module."""
        segments = self.path.split("::")
        return segments[0] in INNER_CRATES or "internal" in segments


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

    def mentions(self, crate: str, node: Json) -> Iterator[Definition]:
        """Returns the types and traits that a type or a trait reference names, at any depth."""
        if isinstance(node, dict):
            if "path" in node and "id" in node:
                yield self._renamed(self.definition(crate, node["id"]))
            node = list(node.values())
        if isinstance(node, list):
            for child in node:
                yield from self.mentions(crate, child)

    def downstream_impls(self) -> Iterator[tuple[str, Json, Definition]]:
        """Returns each `impl` for a type of another of these crates, with its crate and the type.

        rustdoc lists only the implementations in a type's own crate with the type.
        """
        for crate, document in self._documents.items():
            for item in document["index"].values():
                impl = item["inner"].get("impl")
                if impl and item["crate_id"] == 0 and (path := impl["for"].get("resolved_path")):
                    subject = self._renamed(self.definition(crate, path["id"]))
                    if subject in self.items and self.items[subject][0] != crate:
                        yield crate, impl, subject

    def exports(self) -> Iterator[Export]:
        for crate, document in self._documents.items():
            root = self.definition(crate, document["root"])
            yield from self._exports(root, crate, (), in_hidden=False)

    def _exports(
        self, module: Definition, prefix: str, parents: tuple[Definition, ...], in_hidden: bool
    ) -> Iterator[Export]:
        if module[0] != "module" or module in parents or module not in self.items:
            return
        crate, item = self.items[module]
        for child in self.public(crate, item["inner"]["module"]["items"]):
            entry = child["inner"].get("use", child)
            definition = self.definition(crate, entry["id"])
            path, hidden = prefix, in_hidden or is_hidden(child)
            if not entry.get("is_glob"):
                path = f"{prefix}::{entry['name']}"
                # rustdoc omits a re-export of a hidden item, unless it has `#[doc(inline)]`.
                if definition in self.items and not has_doc_flag(child, "inline"):
                    hidden |= is_hidden(self.items[definition][1])
                renamed = self._renamed(definition)
                yield Export(path, renamed, is_alias=renamed != definition, is_hidden=hidden)
            yield from self._exports(definition, path, (*parents, module), hidden)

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


def is_hidden(item: Json) -> bool:
    return has_doc_flag(item, "hidden")


def has_doc_flag(item: Json, flag: str) -> bool:
    return {"other": f"#[doc({flag})]"} in item["attrs"]
