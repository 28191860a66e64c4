"""Describes the public API of a set of crates as facts, and compares two such descriptions."""

from collections import defaultdict
from collections.abc import Set as AbstractSet

from crates import Crates, Json, is_hidden
from scope import UNNAMED, Scope, type_parameters

# Compiler-implemented traits that programs cannot name on stable Rust, or that any private
# `dyn` field would remove.
IGNORED_TRAITS = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe"}


class Surface:
    """What programs can rely on in one version of the crates."""

    def __init__(
        self, crates: Crates, *, with_hidden: bool, released_paths: AbstractSet[str] | None = None
    ) -> None:
        """Describes `crates`, with or without the items that are hidden from the documentation.

        With `released_paths`, other paths are ignored. Each item then has the same name as in the
        release, so that moving or renaming it behind a re-export or an alias makes no difference.
        """
        self._with_hidden = with_hidden
        self._crates = crates
        # Facts that must stay true, such as a path, a signature or a trait implementation.
        self.offers: set[str] = set()
        # Lists that must not grow, such as the fields of a struct literal or a function's bounds.
        self._demands: dict[str, set[str]] = defaultdict(set)
        # Implementations that come from a blanket `impl`. Their associated types are generic, and
        # cannot be compared with concrete ones.
        self._blankets: set[str] = set()

        everything = list(crates.exports())
        exports = [it for it in everything if not it.is_internal]
        if released_paths is not None:
            exports = [it for it in exports if it.path in released_paths]
        stable = [it for it in exports if with_hidden or not it.is_hidden]
        described = {it.definition for it in stable}
        # Items of these crates that have a public path, but none in the stable API.
        self._unstable = ({it.definition for it in everything} & crates.items.keys()) - described
        # A stable signature can mention a hidden type, which therefore needs a name too.
        named = stable + [it for it in exports if it.definition not in described]
        self._paths = {it.path for it in named}
        # Of several paths, the first in alphabetical order is the name.
        names = {it.definition: it.path for it in sorted(named, reverse=True)}

        for definition in described & crates.items.keys():
            crate, item = crates.items[definition]
            self._describe(Scope(crates, names, crate), item, names[definition])
        if released_paths is not None:
            # A type may have moved to an inner crate without some of its implementations.
            for crate, impl, subject in crates.downstream_impls():
                if subject in described:
                    self._describe_impl(Scope(crates, names, crate), impl, names[subject])
        for export in stable:
            path, name = export.path, names[export.definition]
            # Two paths to a module can become two modules with the same items.
            is_module = export.definition[0] == "module"
            self.offers.add(path if path == name or is_module else f"{path} = {name}")
            # An alias does not provide the constructor of a tuple or unit struct.
            forms = self._demands.get(fields_of(name), set())
            if not export.is_alias and forms & {"(tuple)", "(unit)"}:
                self.offers.add(f"the constructor {path}")

    def breaks(self, crates: Crates) -> list[str]:
        """Returns the changes in `crates` that can stop a program for this API from compiling."""
        # Hiding an item does not remove it, and a hidden variant or field still extends its type.
        new = Surface(crates, with_hidden=True, released_paths=self._paths)
        found = [
            f"removed or changed: {offer}"
            for offer in self.offers - new.offers
            if offer.partition(": type ")[0] not in new._blankets
        ]
        for what, before in self._demands.items():
            if added := new._demands.get(what, before) - before:
                found.append(f"added to {what}: {', '.join(sorted(added))}")
        return sorted(found)

    def _describe(self, scope: Scope, item: Json, name: str) -> None:
        [(kind, inner)] = item["inner"].items()
        is_exhaustive = "non_exhaustive" not in item["attrs"]
        if isinstance(inner, dict) and "generics" in inner:
            scope = scope.within(inner["generics"])
            self._describe_generics(scope, inner["generics"], name, kind)
        match kind:
            case "struct" | "variant":
                self._describe_fields(scope, inner["kind"], name, is_exhaustive)
            case "enum":
                variants = self._stable(scope, inner["variants"])
                # A `match` needs a wildcard arm for hidden variants.
                if is_exhaustive and len(variants) == len(inner["variants"]):
                    self.offers.add(f"exhaustive match on {name}")
                    self._demands[f"the variants of {name}"] = {it["name"] for it in variants}
                self._describe_members(scope, variants, name)
            case "trait":
                self._describe_trait(scope, inner, name)
            case "function":
                self._describe_function(scope, inner, name)
            case "assoc_const" if item["name"] == "ALL" and "array" in inner["type"]:
                # The list of an enum's variants grows with the enum, which is checked separately.
                self.offers.add(f"{name}: [{scope.type(inner['type']['array']['type'])}; _]")
            case "constant" | "assoc_const" | "static" | "type_alias":
                self.offers.add(f"{name}: {scope.type(inner['type'])}")
            case "assoc_type":
                self._fix_bounds(name, {f"Self: {it}" for it in scope.bounds(inner["bounds"])})
        if kind in ("struct", "enum", "trait"):
            impls = inner["implementations" if kind == "trait" else "impls"]
            for impl in self._stable(scope, impls):
                outside = Scope(self._crates, scope.names, scope.crate)
                self._describe_impl(outside, impl["inner"]["impl"], name)

    def _stable(self, scope: Scope, item_ids: list[int | None]) -> list[Json]:
        """Returns the members or implementations with these IDs that are part of the API."""
        items = self._crates.public(scope.crate, item_ids)
        return [it for it in items if self._with_hidden or not is_hidden(it)]

    def _describe_members(self, scope: Scope, members: list[Json], name: str) -> None:
        for member in members:
            self.offers.add(f"{name}::{member['name']}")
            self._describe(scope, member, f"{name}::{member['name']}")

    def _describe_generics(self, scope: Scope, generics: Json, name: str, kind: str) -> None:
        required = [it for it in type_parameters(generics) if not it["kind"]["type"]["default"]]
        self.offers.add(f"{name}: {len(required)} type parameters")
        if kind != "function":
            lifetimes = [it for it in generics["params"] if "lifetime" in it["kind"]]
            self.offers.add(f"{name}: {len(lifetimes)} lifetime parameters")
        self._limit_bounds(name, scope.predicates(generics))

    def _limit_bounds(self, name: str, bounds: set[str]) -> None:
        """Records bounds that may be relaxed. `?Sized` is itself a relaxation."""
        relaxed = {bound for bound in bounds if bound.endswith("?Sized")}
        self.offers |= {f"{name} where {bound}" for bound in relaxed}
        self._demands[f"the bounds of {name}"] |= bounds - relaxed

    def _fix_bounds(self, name: str, bounds: set[str]) -> None:
        """Records bounds that both callers and implementations rely on."""
        self._limit_bounds(name, bounds)
        self.offers |= {f"{name} where {bound}" for bound in bounds}

    def _describe_fields(self, scope: Scope, shape: Json, name: str, is_exhaustive: bool) -> None:
        body: Json
        form, body = ("unit", []) if isinstance(shape, str) else next(iter(shape.items()))
        is_named = isinstance(body, dict)
        field_ids = body["fields"] if is_named else body
        fields = self._stable(scope, field_ids)
        for field in fields:
            self.offers.add(f"{name}.{field['name']}: {scope.type(field['inner']['struct_field'])}")
        has_others = len(fields) < len(field_ids) or (is_named and body["has_stripped_fields"])
        if is_exhaustive and not has_others:
            self.offers.add(f"literal and exhaustive pattern of {name}")
            self._demands[fields_of(name)] = {f"({form})", *(field["name"] for field in fields)}

    def _describe_function(self, scope: Scope, function: Json, name: str) -> None:
        header, inputs = function["header"], function["sig"]["inputs"]
        signature = scope.signature([it for _, it in inputs], function["sig"]["output"])
        self.offers.add(f"{name}: {'async ' if header['is_async'] else ''}{signature}")
        if header["is_const"]:
            self.offers.add(f"{name}: const")
        if inputs and inputs[0][0] == "self":
            self.offers.add(f"{name}: method")
        self._limit_bounds(name, {"unsafe"} if header["is_unsafe"] else set())

    def _describe_trait(self, scope: Scope, trait: Json, name: str) -> None:
        members = self._stable(scope, trait["items"])
        self._describe_members(scope, members, name)
        self._fix_bounds(name, {f"Self: {it}" for it in scope.bounds(trait["bounds"])})
        if trait["is_dyn_compatible"]:
            self.offers.add(f"dyn {name}")
        defaults = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        required = self._demands[f"the required items of {name}"]
        # An implementation must define the required items even if they are hidden.
        for member in self._crates.public(scope.crate, trait["items"]):
            [(kind, inner)] = member["inner"].items()
            if not inner[defaults[kind]]:
                required.add(member["name"])
            if member in members and (generics := inner.get("generics")):
                bounds = scope.within(generics).predicates(generics)
                self._fix_bounds(f"{name}::{member['name']}", bounds)

    def _describe_impl(self, scope: Scope, impl: Json, name: str) -> None:
        mentioned = self._crates.mentions(scope.crate, [impl["trait"], impl["for"]])
        if not self._with_hidden and not self._unstable.isdisjoint(mentioned):
            return
        if not impl["blanket_impl"]:
            scope = scope.within(impl["generics"])
        subject = scope.type(impl["for"])
        if subject.startswith(UNNAMED):
            return
        scope = scope.binding({"Self": subject})
        members = self._stable(scope, impl["items"])
        if not impl["trait"]:
            self._describe_members(scope, members, name)
            for member in members:
                self._limit_bounds(f"{name}::{member['name']}", scope.predicates(impl["generics"]))
            return
        trait = self._crates.definition(scope.crate, impl["trait"]["id"])
        is_foreign_blanket = impl["blanket_impl"] and trait not in self._crates.items
        if impl["is_negative"] or is_foreign_blanket or trait[-1] in IGNORED_TRAITS:
            return
        header = f"impl {scope.path(impl['trait'])} for {subject}"
        self.offers.add(header)
        if impl["blanket_impl"]:
            self._blankets.add(header)
        elif not impl["is_synthetic"]:
            self._limit_bounds(header, scope.predicates(impl["generics"]))
            for member in members:
                if associated := member["inner"].get("assoc_type"):
                    written = scope.type(associated["type"])
                    self.offers.add(f"{header}: type {member['name']} = {written}")


def fields_of(name: str) -> str:
    return f"the fields of {name}"
