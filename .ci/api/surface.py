"""Extracts the public API of a set of crates from rustdoc's JSON output, and compares two APIs."""

from collections import defaultdict
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Any

Json = Any
# An item's kind and the path of its definition, which identify it across crates.
Definition = tuple[str, ...]

# Compiler-implemented traits that programs cannot name on stable Rust, or that any private
# `dyn` field would remove.
IGNORED_TRAITS = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe"}


class Surface:
    """What programs can rely on, including items that are hidden from the documentation."""

    def __init__(
        self, crates: dict[str, Json], released_paths: AbstractSet[str] = frozenset()
    ) -> None:
        """Reads `crates`, which maps a crate's name to its rustdoc JSON.

        An item with several public paths is named by one of `released_paths`, so that moving or
        renaming it behind a re-export or an alias is not a difference.
        """
        # Facts that must stay true, such as a path, a signature or a trait implementation.
        self.offers: set[str] = set()
        # Lists that must not grow, such as the fields of a struct literal or a function's bounds.
        self.demands: dict[str, set[str]] = {}
        self.paths: set[str] = set()
        # Implementations that come from a blanket `impl`. Their associated types are generic, and
        # cannot be compared with concrete ones.
        self._blankets: set[str] = set()
        self._crates = crates
        self._items = {
            self._definition(crate, number): (crate, doc["index"][number])
            for crate, doc in crates.items()
            for number, entry in doc["paths"].items()
            if entry["crate_id"] == 0 and number in doc["index"]
        }
        exports: dict[Definition, set[str]] = defaultdict(set)
        for crate, doc in crates.items():
            for definition, path in self._exports(self._definition(crate, doc["root"]), crate, ()):
                exports[definition].add(path)
                self.paths.add(path)
        self._names = {it: min(paths & released_paths or paths) for it, paths in exports.items()}
        for definition, paths in exports.items():
            name = self._names[definition]
            self.offers |= {path if path == name else f"{path} = {name}" for path in paths}
            if definition in self._items:
                self._describe(*self._items[definition], name)

    def breaks(self, new: "Surface") -> list[str]:
        """Returns the differences that stop a program written for this API from compiling."""
        found = [
            f"removed or changed: {offer}"
            for offer in self.offers - new.offers
            if offer.partition(": type ")[0] not in new._blankets
        ]
        for what, before in self.demands.items():
            if added := new.demands.get(what, before) - before:
                found.append(f"added to {what}: {', '.join(sorted(added))}")
        return sorted(found)

    def _definition(self, crate: str, number: int | str) -> Definition:
        entry = self._crates[crate]["paths"][str(number)]
        return (entry["kind"], *entry["path"])

    def _children(self, crate: str, numbers: list[int | None]) -> list[Json]:
        index = self._crates[crate]["index"]
        return [index[str(number)] for number in numbers if str(number) in index]

    def _through_alias(self, definition: Definition) -> Definition:
        """Returns the type that a plain alias renames, or else `definition`."""
        if definition[0] == "type_alias" and definition in self._items:
            crate, item = self._items[definition]
            target = item["inner"]["type_alias"]["type"].get("resolved_path")
            if target and not self._arguments(crate, target["args"], names=False):
                return self._through_alias(self._definition(crate, target["id"]))
        return definition

    def _exports(
        self, module: Definition, prefix: str, parents: tuple[Definition, ...]
    ) -> Iterator[tuple[Definition, str]]:
        """Yields each item that is reachable from `module`, with the path that reaches it."""
        if module[0] != "module" or module in parents or module not in self._items:
            return
        crate, item = self._items[module]
        for child in self._children(crate, item["inner"]["module"]["items"]):
            use = child["inner"].get("use")
            definition = self._through_alias(self._definition(crate, (use or child)["id"]))
            path = prefix
            if not (use and use["is_glob"]):
                path = f"{prefix}::{(use or child)['name']}"
                yield definition, path
            yield from self._exports(definition, path, (*parents, module))

    def _describe(self, crate: str, item: Json, name: str) -> None:
        [(kind, inner)] = item["inner"].items()
        is_exhaustive = "non_exhaustive" not in item["attrs"]
        if isinstance(inner, dict) and "generics" in inner:
            self.demands[f"the bounds of {name}"] = self._generics(crate, inner["generics"])
        match kind:
            case "struct" | "variant":
                self._describe_fields(crate, inner["kind"], name, is_exhaustive)
            case "enum":
                variants = self._children(crate, inner["variants"])
                if is_exhaustive:
                    self.offers.add(f"exhaustive match on {name}")
                    self.demands[f"the exhaustive variants of {name}"] = {
                        variant["name"] for variant in variants
                    }
                self._describe_members(crate, variants, name)
            case "trait":
                self._describe_trait(crate, inner, name)
            case "function":
                self.offers.add(f"{name}: {self._signature(crate, inner['sig'])}")
                self.demands[f"the bounds of {name}"] |= {
                    flag for flag in ("is_async", "is_unsafe") if inner["header"][flag]
                }
                if inner["header"]["is_const"]:
                    self.offers.add(f"{name}: const")
            case "assoc_const" if item["name"] == "ALL" and "array" in inner["type"]:
                # The list of an enum's variants grows with the enum, which is checked separately.
                element = self._type(crate, inner["type"]["array"]["type"])
                self.offers.add(f"{name}: [{element}; _]")
            case "constant" | "assoc_const" | "static" | "type_alias":
                self.offers.add(f"{name}: {self._type(crate, inner['type'])}")
            case "assoc_type":
                self._describe_bounds(crate, inner["bounds"], name)
        if kind in ("struct", "enum", "trait"):
            for impl in self._children(crate, inner.get("impls") or inner.get("implementations", [])):
                self._describe_impl(crate, impl["inner"]["impl"], name)

    def _describe_members(self, crate: str, members: list[Json], name: str) -> None:
        for member in members:
            self.offers.add(f"{name}::{member['name']}")
            self._describe(crate, member, f"{name}::{member['name']}")

    def _describe_fields(self, crate: str, shape: Json, name: str, is_exhaustive: bool) -> None:
        form, body = ("unit", []) if isinstance(shape, str) else next(iter(shape.items()))
        numbers = body if isinstance(body, list) else body["fields"]
        fields = self._children(crate, numbers)
        for field in fields:
            written = self._type(crate, field["inner"]["struct_field"])
            self.offers.add(f"{name}.{field['name']}: {written}")
        has_private = None in numbers if isinstance(body, list) else body["has_stripped_fields"]
        if is_exhaustive and not has_private:
            self.offers.add(f"literal and exhaustive pattern of {name}")
            self.demands[f"the exhaustive fields of {name}"] = {
                f"({form})", *(field["name"] for field in fields)
            }

    def _describe_trait(self, crate: str, trait: Json, name: str) -> None:
        members = self._children(crate, trait["items"])
        defaults = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        self.demands[f"the required items of {name}"] = {
            member["name"]
            for member in members
            for kind, inner in member["inner"].items()
            if not inner[defaults[kind]]
        }
        self._describe_members(crate, members, name)
        self._describe_bounds(crate, trait["bounds"], name)
        if trait["is_dyn_compatible"]:
            self.offers.add(f"dyn {name}")

    def _describe_bounds(self, crate: str, bounds: list[Json], name: str) -> None:
        """Records bounds that callers rely on and that implementations must meet."""
        for bound in self._bounds(crate, bounds):
            self.offers.add(f"{name}: {bound}")
            self.demands[f"the bounds of {name}"].add(bound)

    def _describe_impl(self, crate: str, impl: Json, name: str) -> None:
        members = self._children(crate, impl["items"])
        if not impl["trait"]:
            self._describe_members(crate, members, name)
            return
        trait = self._definition(crate, impl["trait"]["id"])
        is_foreign_blanket = impl["blanket_impl"] and trait not in self._items
        if impl["is_negative"] or is_foreign_blanket or trait[-1] in IGNORED_TRAITS:
            return
        header = f"impl {self._path(crate, impl['trait'])} for {self._type(crate, impl['for'])}"
        self.offers.add(header)
        if impl["blanket_impl"]:
            self._blankets.add(header)
            return
        for member in members:
            if associated := member["inner"].get("assoc_type"):
                written = self._type(crate, associated["type"])
                self.offers.add(f"{header}: type {member['name']} = {written}")

    def _generics(self, crate: str, generics: Json) -> set[str]:
        found = set()
        for position, parameter in enumerate(generics["params"]):
            inner = parameter["kind"].get("type")
            if inner and not inner["is_synthetic"]:
                if not inner["default"]:
                    found.add(f"type parameter {position}")
                found |= {f"{parameter['name']}: {it}" for it in self._bounds(crate, inner["bounds"])}
        for predicate in generics["where_predicates"]:
            if inner := predicate.get("bound_predicate"):
                subject = self._type(crate, inner["type"])
                found |= {f"{subject}: {it}" for it in self._bounds(crate, inner["bounds"])}
        return found

    def _bounds(self, crate: str, bounds: list[Json]) -> list[str]:
        traits = (bound["trait_bound"]["trait"] for bound in bounds if "trait_bound" in bound)
        lifetimes = ["'static" for bound in bounds if bound.get("outlives") == "'static"]
        return sorted(self._path(crate, trait) for trait in traits) + lifetimes

    def _signature(self, crate: str, signature: Json) -> str:
        inputs = ", ".join(self._type(crate, it) for _, it in signature["inputs"])
        return f"fn({inputs}) -> {self._type(crate, signature['output'])}"

    def _path(self, crate: str, path: Json) -> str:
        definition = self._through_alias(self._definition(crate, path["id"]))
        return self._names.get(definition, definition[-1]) + self._arguments(crate, path["args"])

    def _arguments(self, crate: str, arguments: Json, names: bool = True) -> str:
        if not arguments:
            return ""
        if call := arguments.get("parenthesized"):
            inputs = [(None, it) for it in call["inputs"]]
            return f" {self._signature(crate, {**call, 'inputs': inputs})}"
        inner = arguments["angle_bracketed"]
        types = [it["type"] for it in inner["args"] if "type" in it]
        types += [it["binding"].get("equality", {}).get("type") for it in inner["constraints"]]
        written = [self._type(crate, it) if names else "_" for it in types]
        return f"<{', '.join(written)}>" if written else ""

    def _type(self, crate: str, node: Json) -> str:
        """Renders a type. Lifetimes other than `'static` are omitted."""
        match node:
            case None:
                return "()"
            case {"resolved_path": path}:
                return self._path(crate, path)
            case {"generic": str(name)} | {"primitive": str(name)}:
                return name
            case {"tuple": parts}:
                return f"({', '.join(self._type(crate, part) for part in parts)})"
            case {"slice": element}:
                return f"[{self._type(crate, element)}]"
            case {"array": array}:
                return f"[{self._type(crate, array['type'])}; {array['len']}]"
            case {"borrowed_ref": reference}:
                lifetime = "'static " if reference["lifetime"] == "'static" else ""
                mutable = "mut " if reference["is_mutable"] else ""
                return f"&{lifetime}{mutable}{self._type(crate, reference['type'])}"
            case {"impl_trait": bounds}:
                return f"impl {' + '.join(self._bounds(crate, bounds))}"
            case {"dyn_trait": {"traits": traits}}:
                return f"dyn {' + '.join(sorted(self._path(crate, it['trait']) for it in traits))}"
            case {"function_pointer": pointer}:
                return self._signature(crate, pointer["sig"])
            case {"qualified_path": path}:
                return f"{self._type(crate, path['self_type'])}::{path['name']}"
        raise ValueError(f"unsupported type in rustdoc's output: {node}")
